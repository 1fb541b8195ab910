# Adds a job for each address on standard input.
require 'json'
require_relative 'connection'

$stdout.sync = true
disque = Connection.new
$stdin.each_line(chomp: true) do |to|
  # The key makes a resend return the first job's ID. The window keeps the key after that job has finished.
  id = disque.call('ADDJOB', 'emails', JSON.generate(to: to), 2000, 'DEDUP', "welcome:#{to}", 'WINDOW', '2m')
  puts "added #{id} for #{to}"
end
