# A worker on redis-rb or redis-client. Replace `perform` with your own code.
require 'json'
require_relative 'connection'

LEASE = ENV.fetch('DISQUE_LEASE', '60')

# Runs one job. It must be safe to repeat, and end within the lease. An exception retries it.
def perform(id, body)
  mail = JSON.parse(body)
  puts "sending #{id} to #{mail['to']}"
  sleep mail.fetch('seconds', 0)
  raise 'the mail server is down' if mail['to'].end_with?('@down.example')
end

def work(disque, id, body, token)
  # Our packages write these two bodies, which `perform` would misread.
  if body.start_with?('{"$after":')
    return disque.call('NACK', id, 'TOKEN', token, 'DEAD', 'REASON', 'only a package can run this body')
  end

  begin
    perform(id, body) unless body == '{"$barrier":true}'
  rescue StandardError => e
    return disque.call('NACK', id, 'TOKEN', token, 'REASON', ["#{e.class}: #{e.message}", *e.backtrace].join("\n"))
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
