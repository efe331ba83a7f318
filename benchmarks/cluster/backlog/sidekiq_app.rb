# The file that a Sidekiq worker requires or, run with a file of job names, their producer.
require "json"
require "sidekiq"

nodes = JSON.parse(ENV["JOBS_NODES"], symbolize_names: true)
service = ENV["JOBS_SERVICE"]
Redis.silence_deprecations = true
Sidekiq.redis = service.empty? ? nodes[0] : {url: "redis://#{service}", sentinels: nodes}

class Perform
  include Sidekiq::Worker

  def perform(name)
    sleep(ENV["JOBS_MS"].to_f / 1000)
    File.write(ENV["JOBS_LEDGER"], "#{name} #{Time.now.to_f}\n", mode: "a")
  end
end

File.read(ARGV[0]).split.each { |name| Perform.perform_async(name) } unless Sidekiq.server?
