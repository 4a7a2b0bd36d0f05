# A Sidekiq worker with a thread that sends jobs.
require_relative "initializer"

class Finish
  include Sidekiq::Worker

  def perform(sent)
    File.write("turns", "#{sent}\n", mode: "a")
  end
end

Thread.new do
  loop do
    sleep 0.2
    Finish.perform_async(sent = Time.now.to_f)
    File.write("confirmed", "#{sent}\n", mode: "a")
  rescue StandardError => error
    warn error.inspect
  end
end
