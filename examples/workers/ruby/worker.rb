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
  rescue StandardError => e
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

def work(disque, id, body, token)
  # Our packages write these two bodies, which `perform` would misread.
  if body.start_with?('{"$after":')
    return disque.call('NACK', id, 'TOKEN', token, 'DEAD', 'REASON', 'only a package can run this body')
  end

  if body != '{"$barrier":true}' && (error = run(disque, id, body, token))
    reason = ["#{error.class}: #{error.message}", *error.backtrace].join("\n")
    return disque.call('NACK', id, 'TOKEN', token, 'REASON', reason)
  end

  disque.call('ACKJOB', id, 'TOKEN', token)
rescue Library::Refusal => e
  warn "cannot report #{id}: #{e.message}"
end

$stdout.sync = true
disque = Connection.new
%w[TERM INT].each { |signal| trap(signal) { disque.stopping = true } }

until disque.stopping
  begin
    jobs = disque.call('GETJOB', 'TIMEOUT', 1000, 'LEASE', LEASE, 'WITHTOKEN', 'FROM', 'emails')
    jobs&.each { |_queue, id, body, _label, token| work(disque, id, body, token) }
  rescue Connection::Unavailable
    next
  end
end
