# Checks the printed fetch without a worker: the order of queues, and a reply that is lost.
require "sidekiq/cli"
require "sidekiq/scheduled"
require_relative "initializer"

def push(queue) = Sidekiq::Client.push("class" => "Job", "queue" => queue, "args" => [])
def scheduled = Sidekiq.redis { |conn| conn.zrange("schedule", 0, -1) }

Redis.prepend(Module.new do
  def call(*) = super.tap { raise Redis::TimeoutError if $loses_replies }
end)
DkvFetch.send(:remove_const, :CLAIM_S)
DkvFetch::CLAIM_S = 0
fetch = Sidekiq::BasicFetch.new(queues: %w[high low], strict: true)

%w[low high].each { push(_1) }
order = Array.new(3) { fetch.retrieve_work&.queue_name }
abort "wrong order: #{order}" unless order == ["high", "low", nil]
abort "a fetched job would run again" unless scheduled.empty?

id, $loses_replies = push("low"), true
begin
  fetch.retrieve_work
  abort "the reply has arrived"
rescue Redis::TimeoutError
  $loses_replies = false
end
Sidekiq::Scheduled::Enq.new.enqueue_jobs
work = fetch.retrieve_work
abort "the job is lost" unless work&.queue_name == "low" && work.job.include?(id)
