# A complete disque worker on redis-rb. Replace `perform` with your own code. README.md describes the settings.
require 'json'
require 'redis'
require 'socket'

QUEUE = ARGV.fetch(0, 'emails')
NODES = ENV.fetch('DISQUE_NODES', '127.0.0.1:7711').split(',')
LEASE_SECONDS = Integer(ENV.fetch('DISQUE_LEASE', '30'))
RECONNECT_SECONDS = 0.2

# Raise this when no retry can help. The job is dead-lettered.
class GiveUp < StandardError; end

# Runs one job. Any exception but GiveUp retries it. It must be safe to repeat.
def perform(body)
  mail = JSON.parse(body)
  raise GiveUp, 'no recipient' unless mail['to']

  puts "sending to #{mail['to']}"
  sleep mail.fetch('seconds', 0)
  raise 'the mail server is down' if mail['to'].end_with?('@down.example')

  puts "sent to #{mail['to']}"
end

# One connection, which moves to the next node when its node fails.
class Cluster
  # The command may or may not have run, and another node may accept it.
  class Unavailable < StandardError; end
  TEMPORARY = /\A(LEAVING|LOADING|STALE .*did not answer)/

  def initialize
    @nodes = NODES.dup
  end

  # Sends a command once.
  def call(*command)
    @redis ||= connect(@nodes.first)
    @redis.call(*command)
  rescue Redis::BaseConnectionError, Redis::CommandError, SystemCallError, IOError, SocketError => e
    raise if e.is_a?(Redis::CommandError) && !TEMPORARY.match?(e.message)

    warn "leaving #{@nodes.first}: #{e.message}"
    @redis&.close
    @redis = nil
    @nodes.rotate!
    sleep RECONNECT_SECONDS
    raise Unavailable, e.message
  end

  # Sends a command about a job, and repeats it through an outage for as long as a lease lasts.
  # Returns false if it was not accepted. The job has then ended, or will be delivered again.
  def report(*command)
    deadline = Process.clock_gettime(Process::CLOCK_MONOTONIC) + LEASE_SECONDS
    begin
      call(*command)
      true
    rescue Unavailable, Redis::CommandError => e
      retry if e.is_a?(Unavailable) && Process.clock_gettime(Process::CLOCK_MONOTONIC) < deadline
      warn "#{command[0]} #{command[1]} failed: #{e.message}"
      false
    end
  end

  private

  def connect(address)
    # The timeout must be longer than that of GETJOB. `id` names the worker in the dashboard.
    Redis.new(url: "redis://#{address}", username: ENV['DISQUE_USER'], password: ENV['DISQUE_PASSWORD'],
              id: "#{Socket.gethostname}:#{Process.pid}", timeout: 5, reconnect_attempts: 0)
  end
end

# Renews the job's lease in a thread while the block runs. The block must not use `cluster`.
def with_lease(cluster, id, token)
  finished, finish = IO.pipe
  renewal = Thread.new do
    until IO.select([finished], nil, nil, LEASE_SECONDS / 3.0)
      break unless cluster.report('WORKING', id, 'FOR', LEASE_SECONDS, 'TOKEN', token)
    end
  end
  yield
ensure
  finish.close
  renewal.join
  finished.close
end

# Runs a job and reports how it ended. The token keeps a late report from affecting a later delivery.
def work(cluster, id, body, token)
  with_lease(cluster, id, token) { perform(body) }
rescue StandardError => e
  warn "job #{id} failed: #{e.message}"
  reason = ["#{e.class}: #{e.message}", *e.backtrace].join("\n")
  cluster.report('NACK', id, 'TOKEN', token, 'REASON', reason, *('DEAD' if e.is_a?(GiveUp)))
else
  cluster.report('ACKJOB', id, 'TOKEN', token)
end

$stdout.sync = true
stopping = false
%w[TERM INT].each { |signal| trap(signal) { stopping = true } }

cluster = Cluster.new
until stopping
  begin
    # The timeout lets an idle worker notice a signal.
    jobs = cluster.call('GETJOB', 'TIMEOUT', 1000, 'LEASE', LEASE_SECONDS, 'WITHTOKEN', 'FROM', QUEUE)
  rescue Cluster::Unavailable
    next
  end
  jobs&.each { |_queue, id, body, _label, token| work(cluster, id, body, token) }
end
