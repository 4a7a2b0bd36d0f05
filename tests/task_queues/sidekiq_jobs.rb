# Sidekiq with its default settings, but without a line in the log for each job.
ENV["REDIS_URL"] = "redis://#{ENV["ADDRESS"]}"
threads = ENV.fetch("CONCURRENCY", "1")
exec("sidekiq", "--concurrency", threads, "--require", __FILE__) if ARGV == ["work"]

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

def produce_singly
  $stdin.each_line { |line| line == "\n" ? puts : Finish.perform_async(line.to_i, "x" * 100) }
end

def produce_in_bulk(size)
  jobs = []
  $stdin.each_line do |line|
    is_empty = line == "\n"
    jobs << [line.to_i, "x" * 100] unless is_empty
    if jobs.size >= (is_empty ? 1 : size)
      Sidekiq::Client.push_bulk("class" => Finish, "args" => jobs.shift(size))
    end
    puts if is_empty
  end
end

if ARGV == ["produce"]
  $stdout.sync = true
  ENV["BULK"] ? produce_in_bulk(ENV["BULK"].to_i) : produce_singly
end
