# Checks the printed fetch without a worker: a gem's wrapper runs, and a job wakes idle threads.
require "sidekiq/cli"
require "sidekiq/fetch"

# As in sidekiq-throttled, which an application loads before its initializers.
SEEN = Queue.new
Sidekiq::BasicFetch.prepend(Module.new do
  def retrieve_work = super.tap { SEEN << _1 if _1 }
end)
require_relative "initializer"

# Idle threads never poll here, so only a wake-up lets them find a job.
POLLERS = Queue.new
DkvFetch::Idle.prepend(Module.new do
  def initialize
    super
    @bell.define_singleton_method(:wait) do |lock, _|
      POLLERS << Thread.current
      super(lock)
    end
  end
end)

def start(fetch) = Thread.new { nil until fetch.retrieve_work }
def await_poller = POLLERS.pop.then { |thread| Thread.pass until thread.stop? }

# A second fetcher, as of another capsule, has a poller of its own.
other, fetch = %w[other burst].map { Sidekiq::BasicFetch.new(queues: [_1], strict: true) }
[other, fetch].each do |one|
  start(one)
  await_poller
end

2.times { Sidekiq::Client.push("class" => "Job", "queue" => "burst", "args" => []) }
abort "there is no job" unless fetch.retrieve_work
abort "the wrapper has not run" if SEEN.empty?
abort "wrong jobs" unless Array.new(2) { SEEN.pop.queue_name } == %w[burst burst]
