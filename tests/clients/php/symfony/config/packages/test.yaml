# The tests add the guide's services.yaml and messenger.yaml.
framework:
  secret: test
  messenger:
    failure_transport: failed
    transports:
      async:
        retry_strategy: { max_retries: 2, delay: 100 }
      failed: "%env(FAILED_DSN)%"
    routing:
      App\Message: async

services:
  App\Handler:
    tags: [messenger.message_handler]
  bus: { alias: messenger.default_bus, public: true }
  transport: { alias: messenger.transport.async, public: true }
