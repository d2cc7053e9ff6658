site_name: Symphony-FL
site_description: Decentralized fine-tuning by gossip, on Flower
docs_dir: docs
site_dir: build/site
strict: true
theme:
  name: material
  font: false # no requests to third parties
  features: [navigation.sections, navigation.top, content.code.copy, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Light}
nav:
  - Home: index.md
  - Start:
      - Tutorial: tutorial.md
      - Teach a model your tools: tools.md
      - Train on your data: train.md
      - Use a trained model: use.md
      - Train with friends: autonomous.md
  - Training:
      - MCP servers: mcp.md
      - Tools with tasks: environments.md
      - Databases: databases.md
      - Documents: documents.md
      - Self-play: self-play.md
      - Privacy: privacy.md
  - Serving:
      - Exports: models.md
      - Gateway and console: requests.md
  - Flower and devices:
      - Simulations: quickstart.md
      - Gossip in your Flower app: flower.md
      - Devices with a server: devices.md
      - Many agents: scaling.md
      - Compare recipes in MLflow: tracking.md
  - More from the paper:
      - Routing: routing.md
      - Bids and ledgers: society.md
      - Feedback algorithms: feedback.md
      - Several models: cohorts.md
      - Results on the toy model: results.md
  - Reference:
      - Concepts: concepts.md
      - Data: data.md
      - Metrics and rewards: rewards.md
      - Hardware: hardware.md
      - Recipes: recipes.md
      - Options: options.md
      - Defaults: defaults.md
      - Security: security.md
      - Upgrading: upgrading.md
      - Troubleshooting: troubleshooting.md
      - Scorecard: scorecard.md
      - Methods: methods.md
  - Develop:
      - Architecture: architecture.md
      - Extending: extending.md
      - Contributing: contributing.md
      - Changelog: changelog.md
  - API reference:
      - Overview: reference/index.md
      - Public API: reference/api.md
      - Internals:
          - symphony_fl.config: reference/config.md
          - symphony_fl.exchange: reference/exchange.md
          - symphony_fl.learning: reference/learning.md
          - symphony_fl.sources: reference/sources.md
          - symphony_fl.identity: reference/identity.md
          - symphony_fl.build: reference/build.md
          - symphony_fl.metrics: reference/metrics.md
          - symphony_fl.simulation: reference/simulation.md
          - symphony_fl.society: reference/society.md
          - symphony_fl.tracking: reference/tracking.md
          - strategies: reference/strategies.md
          - clients: reference/clients.md
markdown_extensions:
  - admonition
  - attr_list
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.snippets: {base_path: ["."], check_paths: true}
  - pymdownx.superfences
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: ["."]
          options:
            extensions: [scripts/docstring_fields.py]
            docstring_style: numpy
            docstring_options: {warn_unknown_params: false, warnings: false}
            show_submodules: true
            show_source: false
            show_root_heading: true
            members_order: source
            heading_level: 2
validation:
  links: {not_found: warn, anchors: warn, unrecognized_links: warn}
