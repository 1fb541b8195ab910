# The Sentinel options of redis-client.
require 'redis-client'

module Library
  Error = RedisClient::Error
  Refusal = RedisClient::CommandError

  def self.connect(nodes, options)
    login = { sentinel_username: options[:username], sentinel_password: options[:password] }
    RedisClient.sentinel(name: 'disque', sentinels: nodes, timeout: 4, **login, **options).new_client
  end
end
