# Sidekiq's jobs: a sum that each adds to, and one that fails and is to be tried again.

require 'json'
require 'sidekiq'

server = { url: ENV.fetch('SERVER_URL') }
Sidekiq.configure_server { |config| config.redis = server }
Sidekiq.configure_client { |config| config.redis = server }

class Add
  include Sidekiq::Worker

  def perform(number)
    Sidekiq.redis { |redis| redis.incrby('sum', number) }
  end
end

class Fail
  include Sidekiq::Worker
  sidekiq_options retry: 5

  def perform
    raise 'as it is meant to'
  end
end

# As a program of its own it has them done, and tells what has become of them.
if __FILE__ == $PROGRAM_NAME
  require 'sidekiq/api'
  50.times { |i| Add.perform_async(i) }
  Fail.perform_async
  ended = Time.now + 60
  sum = -> { Sidekiq.redis { |redis| redis.get('sum') }.to_i }
  sleep 0.1 until (sum.call == 1225 && Sidekiq::RetrySet.new.size == 1) || Time.now > ended
  puts({ sum: sum.call, retries: Sidekiq::RetrySet.new.size, waiting: Sidekiq::Queue.new.size }.to_json)
end
