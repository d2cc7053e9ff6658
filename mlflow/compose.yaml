# MLFLOW_DATABASE_PASSWORD=... MLFLOW_ADDRESS=10.0.0.5 MLFLOW_HOSTS='tracking.example:*,localhost:*' docker compose --file mlflow/compose.yaml up --detach
services:
  database:
    image: postgres:16
    environment:
      POSTGRES_USER: mlflow
      POSTGRES_PASSWORD: ${MLFLOW_DATABASE_PASSWORD:?set MLFLOW_DATABASE_PASSWORD}
      POSTGRES_DB: mlflow
    volumes: [database:/var/lib/postgresql/data]
    healthcheck:
      test: [CMD-SHELL, pg_isready --username mlflow]
      interval: 5s
      retries: 12
    restart: unless-stopped

  server:
    build:
      dockerfile_inline: |
        FROM python:3.14-slim
        RUN pip install --no-cache-dir "mlflow>=3.10,<4" psycopg2-binary
    command:
      - /bin/sh
      - -c
      - >-
        exec mlflow server --host 0.0.0.0 --port 5000
        --backend-store-uri postgresql+psycopg2://mlflow:$${MLFLOW_DATABASE_PASSWORD}@database/mlflow
        --artifacts-destination /artifacts --serve-artifacts
    environment:
      MLFLOW_DATABASE_PASSWORD: ${MLFLOW_DATABASE_PASSWORD:?set MLFLOW_DATABASE_PASSWORD}
      # MLflow refuses requests under names it does not know (403). By default it knows localhost and private addresses.
      MLFLOW_SERVER_ALLOWED_HOSTS: ${MLFLOW_HOSTS:-}
    volumes: [artifacts:/artifacts]
    ports: ["${MLFLOW_ADDRESS:-127.0.0.1}:5000:5000"]  # the server has no authentication
    depends_on:
      database: {condition: service_healthy}
    restart: unless-stopped

volumes:
  database:
  artifacts:
