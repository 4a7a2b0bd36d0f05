# Sidekiq with its default settings, but without a line in the log for each job.
ENV["REDIS_URL"] = "redis://#{ENV["ADDRESS"]}"
exec("sidekiq", "--concurrency", "1", "--require", __FILE__) if ARGV == ["work"]

require "sidekiq"
Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::WARN

class Finish
  include Sidekiq::Worker

  def self.pipe
    @pipe ||= File.open(ENV["FINISHED"], "w").tap { $stderr.puts "first job" }
  end

  def perform(number, _padding)
    Finish.pipe.syswrite("#{number}\n")
  end
end

if ARGV == ["produce"]
  $stdout.sync = true
  $stdin.each_line { |line| line == "\n" ? puts : Finish.perform_async(line.to_i, "x" * 100) }
end
