// A client for tests/failover.py. Arguments: the addresses of the Sentinels.

import java.util.Arrays;
import java.util.LinkedHashSet;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.JedisSentinelPool;
import redis.clients.jedis.exceptions.JedisException;

public class Failover {
    public static void main(String[] addresses) throws InterruptedException {
        var pool = new JedisSentinelPool("shop", new LinkedHashSet<>(Arrays.asList(addresses)));
        for (;; Thread.sleep(50)) {
            try (Jedis client = pool.getResource()) {
                client.set("key", "value");
                client.incr("turns");
            } catch (JedisException error) {
                System.err.println(error);
            }
        }
    }
}
