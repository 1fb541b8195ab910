# The Sentinel options of redis-rb 4.
require 'redis'

module Library
  Error = Redis::BaseError
  Refusal = Redis::CommandError

  def self.connect(nodes, options)
    sentinels = nodes.map { |node| node.merge(options, read_timeout: 1) }
    Redis.new(url: 'redis://disque', sentinels: sentinels, timeout: 4, **options)
  end
end
