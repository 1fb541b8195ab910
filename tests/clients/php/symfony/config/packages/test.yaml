# The tests add the guide's services.yaml and messenger.yaml.
framework:
  secret: test
  messenger:
    failure_transport: failed
    transports:
      async:
        retry_strategy: { max_retries: "%env(int:RETRIES)%", delay: "%env(int:RETRY_DELAY)%" }
      failed: "%env(FAILED_DSN)%"
    routing:
      App\Message: async

parameters:
  env(RETRIES): "2"
  env(RETRY_DELAY): "100"

services:
  App\Handler:
    autowire: true
    tags: [messenger.message_handler]
  bus: { alias: messenger.default_bus, public: true }
  transport: { alias: messenger.transport.async, public: true }
