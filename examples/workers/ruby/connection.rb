# Sends commands through a library's Sentinel mode. Give each thread its own. README.md describes the settings.
require 'openssl'
# For redis-client, require 'redis_client' instead.
require_relative 'redis_rb'

class Connection
  # No node has confirmed the command, which may or may not have run.
  class Unavailable < StandardError; end

  # Another node may accept the command after these errors.
  TEMPORARY = /\A(LEAVING|LOADING|IDONTKNOW|NOREPL|MISCONF|IOERR|STALE .*did not answer|ERR max number)/

  # Set this when the program is asked to stop.
  attr_accessor :stopping

  def initialize
    nodes = ENV.fetch('DISQUE_NODES', '127.0.0.1:7711').split(',').map { |node| node.split(':') }
    options = { username: ENV['DISQUE_USER'], password: ENV['DISQUE_PASSWORD'], connect_timeout: 1, reconnect_attempts: 0 }
    options.update(ssl: true, ssl_params: { ca_file: ENV['DISQUE_CA'] }) if ENV['DISQUE_CA']
    @nodes = nodes.map { |host, port| { host: host, port: Integer(port) } }
    @options = options
    @client = Library.connect(@nodes, options)
  end

  # Sends a command that is safe to repeat, and repeats it through an outage of up to 30 seconds.
  def call(*command)
    start ||= Process.clock_gettime(Process::CLOCK_MONOTONIC)
    @client.call(*command)
  rescue Library::Error, SystemCallError, IOError, SocketError, OpenSSL::SSL::SSLError => e
    # The library asks no other node after one that refuses the login, as a new node without users does.
    if e.message.start_with?('WRONGPASS') && (refusals = refusals.to_i + 1) < @nodes.size
      @client.close
      @client = Library.connect(@nodes.rotate!, @options)
      retry
    end
    raise if e.is_a?(Library::Refusal) && !TEMPORARY.match?(e.message)

    warn "repeating: #{e.message}"
    # A stopping worker gives up a fetch soon, but waits for a failover to report its job.
    when_stopping = %w[GETJOB DECLARE].include?(command[0]) ? 2 : 10
    raise Unavailable, e.message if Process.clock_gettime(Process::CLOCK_MONOTONIC) - start > (stopping ? when_stopping : 30)

    sleep 0.2
    retry
  end
end
