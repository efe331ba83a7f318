# The file that a Sidekiq worker requires or, run with a file of job names, their producer.
require "json"
require "sidekiq"

NODES = JSON.parse(ENV["JOBS_NODES"], symbolize_names: true)
SERVICE = ENV["JOBS_SERVICE"]
Redis.silence_deprecations = true
if SERVICE.empty?
  Sidekiq.redis = NODES[0]
else
  Sidekiq.redis = {url: "redis://#{SERVICE}", sentinels: NODES}
end

class Perform
  include Sidekiq::Worker

  def perform(name)
    sleep(ENV["JOBS_MS"].to_f / 1000)
    File.write(ENV["JOBS_LEDGER"], "#{name} #{Time.now.to_f}\n", mode: "a")
  end
end

File.read(ARGV[0]).split.each { |name| Perform.perform_async(name) } unless Sidekiq.server?
