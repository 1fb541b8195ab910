# A worker on redis-rb or redis-client. Replace `perform` with your own code.
require 'json'
require_relative 'connection'

LEASE = Integer(ENV.fetch('DISQUE_LEASE', '60'))

# Runs one job. It must be safe to repeat. An exception retries it.
def perform(id, body)
  mail = JSON.parse(body)
  puts "sending #{id} to #{mail['to']}"
  sleep mail.fetch('seconds', 0)
  raise 'the mail server is down' if mail['to'].end_with?('@down.example')
end

# Calls `perform` in a thread, and renews the lease meanwhile. Returns the job's error, or nil.
def run(disque, id, body, token)
  thread = Thread.new do
    perform(id, body)
    nil
  rescue Exception => e # NotImplementedError, LoadError and SystemStackError are no StandardError.
    e
  end
  until thread.join(LEASE / 3.0)
    begin
      disque.call('WORKING', id, 'FOR', LEASE, 'TOKEN', token)
    rescue Connection::Unavailable, Library::Refusal => e
      warn "cannot renew #{id}: #{e.message}"
    end
  end
  thread.value
end

# Returns an error and its causes, as bytes, because their texts may have different encodings.
def trace(error)
  lines = ["#{error.class}: #{error.message}", *error.backtrace]
  lines << "Caused by: #{trace(error.cause)}" if error.cause
  lines.map(&:b).join("\n")
end

def work(disque, id, body, token)
  # Our packages write these two bodies, which `perform` would misread.
  if body.start_with?('{"$after":')
    return disque.call('NACK', id, 'TOKEN', token, 'DEAD', 'REASON', 'only a package can run this body')
  end

  if body != '{"$barrier":true}' && (error = run(disque, id, body, token))
    return disque.call('NACK', id, 'TOKEN', token, 'REASON', trace(error))
  end

  # A success counts even if the lease has ended meanwhile.
  disque.call('ACKJOB', id, 'TOKEN', token)
rescue Library::Refusal => e
  warn "cannot report #{id}: #{e.message}"
end

# States the options of the queue's jobs. Repeating that tells the server that this version still runs.
def declare(disque)
  disque.call('DECLARE', 'emails', 'MAXDELIVERIES', 20)
rescue Connection::Unavailable, Library::Refusal => e
  warn "cannot declare: #{e.message}"
end

def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

$stdout.sync = true
disque = Connection.new
%w[TERM INT].each { |signal| trap(signal) { disque.stopping = true } }

declare_at = now
until disque.stopping
  if now >= declare_at
    declare(disque)
    declare_at = now + 5
    next
  end
  begin
    jobs = disque.call('GETJOB', 'TIMEOUT', 1000, 'LEASE', LEASE, 'WITHTOKEN', 'FROM', 'emails')
    jobs&.each { |_queue, id, body, _label, token| work(disque, id, body, token) }
  rescue Connection::Unavailable
    next
  end
end
