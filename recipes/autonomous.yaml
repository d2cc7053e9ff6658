# symphony run autonomous --network FOLDER
# The default recipe on devices that drive their own rounds. The server starts the run and collects metrics.
description: Self-play and gossip that continue without the server. Needs devices.
extends: default
strategy: autonomous
exchange:
  transport: iroh
