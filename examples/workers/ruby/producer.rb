# Adds a job for each address on standard input.
require 'json'
require 'securerandom'
require_relative 'connection'

$stdout.sync = true
disque = Connection.new
$stdin.each_line(chomp: true) do |to|
  # For two minutes, a resend with the same token returns the first job's ID, and adds no second job.
  id = disque.call('ADDJOB', 'emails', JSON.generate(to: to), 2000, 'ONCE', SecureRandom.uuid)
  puts "added #{id} for #{to}"
end
