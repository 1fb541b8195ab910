# Adds a job for each address on standard input.
require 'json'
require 'securerandom'
require_relative 'connection'

$stdout.sync = true
disque = Connection.new
$stdin.each_line(chomp: true) do |to|
  # The key names this one enqueue, so a resend adds no second job. The window keeps it after the job has finished.
  id = disque.call('ADDJOB', 'emails', JSON.generate(to: to), 2000, 'DEDUP', SecureRandom.uuid, 'WINDOW', '2m')
  puts "added #{id} for #{to}"
end
