"""The part of `dkv files sidekiq` that keeps jobs from vanishing.

A script moves a job from its queue to Sidekiq's set of scheduled jobs, and the worker removes it
from there when it arrives. So Sidekiq's own scheduler returns a job whose reply was lost. A script
cannot block, so the idle threads of a capsule take turns to poll.
"""

TEXT = """\
# Sidekiq loses a job if a node fails during BRPOP. With this module, that job is scheduled to run
# after CLAIM_S. Delete the rest of this file if you prefer the speed of a plain pop.
module DkvFetch
  CLAIM_S = 10
  TAKE = <<~LUA
    for i = 2, #KEYS do
      local job = redis.call('RPOP', KEYS[i])
      if job then
        redis.call('ZADD', KEYS[1], ARGV[1], job)
        return {KEYS[i], job}
      end
    end
  LUA

  # Idle threads poll in turn. A thread that finds a job wakes the next one.
  class Idle
    def initialize
      @turn, @lock, @bell = Mutex.new, Mutex.new, ConditionVariable.new
    end

    def wait
      @turn.synchronize { @lock.synchronize { @bell.wait(@lock, 0.1) } }
    end

    def wake
      @bell.signal
    end
  end

  def retrieve_work
    @dkv_idle ||= Idle.new
    keys, due = ["schedule", *queues_cmd.grep(String)], Time.now.to_f + CLAIM_S
    queue, job = Sidekiq.redis { |conn| conn.call("EVAL", TAKE, keys.size, *keys, due) }
    unless job
      @dkv_idle.wait
      return
    end
    @dkv_idle.wake
    begin
      Sidekiq.redis { |conn| conn.call("ZREM", "schedule", job) }
    rescue StandardError => error
      Sidekiq.logger.warn("A job may run twice: #{error}")
    end
    work = Sidekiq::BasicFetch::UnitOfWork.new(queue, job)
    work.config = config if work.respond_to?(:config=)
    work
  end
end
Sidekiq.configure_server do
  require "sidekiq/fetch"
  # Gems such as sidekiq-throttled wrap this method, so it must be in the class itself.
  Sidekiq::BasicFetch.define_method(:retrieve_work, DkvFetch.instance_method(:retrieve_work))
end
"""
