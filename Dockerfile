# The README's quickstart in a container:
#     docker build -t symphony-fl . && docker run --rm -it --shm-size 1g symphony-fl
# Any other command: docker run --rm -it --shm-size 1g symphony-fl symphony run smoke
# Images for devices and servers are in deploy/.
FROM python:3.14-slim
RUN apt-get update && apt-get install --yes --no-install-recommends make && rm -rf /var/lib/apt/lists/*
RUN useradd --create-home symphony && install -d -o symphony /home/symphony/symphony-fl
USER symphony
WORKDIR /home/symphony/symphony-fl
COPY --chown=symphony . .
ARG TORCH=
RUN UV_NO_CACHE=1 make TORCH="$TORCH" install
ENV PATH=/home/symphony/symphony-fl/.venv/bin:$PATH
CMD ["make", "run"]
