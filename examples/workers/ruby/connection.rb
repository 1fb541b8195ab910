# Sends commands through redis-rb's Sentinel mode. Give each thread its own. README.md describes the settings.
require 'openssl'
require 'redis'

class Connection
  # No node has confirmed the command, which may or may not have run.
  class Unavailable < StandardError; end

  # Another node may accept the command after these errors.
  TEMPORARY = /\A(LEAVING|LOADING|IDONTKNOW|NOREPL|MISCONF|IOERR|STALE .*did not answer|ERR max number|ERR unknown command .sentinel)/i

  def initialize
    @nodes = ENV.fetch('DISQUE_NODES', '127.0.0.1:7711').split(',').map { |node| node.split(':') }
  end

  # Sends a command that is safe to repeat, and repeats it through an outage of up to 30 seconds.
  def call(*command)
    deadline ||= Process.clock_gettime(Process::CLOCK_MONOTONIC) + 30
    (@redis ||= connect).call(*command)
  rescue Redis::BaseError, SystemCallError, IOError, SocketError, OpenSSL::SSL::SSLError => e
    raise if e.is_a?(Redis::CommandError) && !TEMPORARY.match?(e.message)

    warn "reconnecting: #{e.message}"
    @redis&.close
    @redis = nil
    @nodes.rotate! # redis-rb 4 asks no other node after an error reply.
    raise Unavailable, e.message if Process.clock_gettime(Process::CLOCK_MONOTONIC) > deadline

    sleep 0.2
    retry
  end

  private

  def connect
    options = { username: ENV['DISQUE_USER'], password: ENV['DISQUE_PASSWORD'] }
    options.update(ssl: true, ssl_params: { ca_file: ENV['DISQUE_CA'] }) if ENV['DISQUE_CA']
    sentinels = @nodes.map { |host, port| { host: host, port: Integer(port), **options } }
    Redis.new(url: 'redis://disque', sentinels: sentinels, connect_timeout: 1, timeout: 4, reconnect_attempts: 0, **options)
  end
end
