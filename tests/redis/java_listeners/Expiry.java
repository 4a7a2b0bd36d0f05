// Redisson's RMapCache, dump and restore, for tests/redis/test_listeners.py. Arguments: host and port.

import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.api.map.event.EntryExpiredListener;
import org.redisson.config.Config;

public class Expiry {
    static void expireEntries(RedissonClient client, String user) {
        var cache = client.getMapCache(user + ":orders");
        cache.addListener(
                (EntryExpiredListener<?, ?>) entry -> System.out.println("expired " + entry.getKey()));
        for (int i = 0; i < 50; i++) cache.put(user + ":" + i, i, 1, TimeUnit.SECONDS);
    }

    static void copyMap(RedissonClient client, String user) {
        var original = client.getMap(user + ":original");
        var copy = client.getMap(user + ":copy");
        original.putAll(Map.of("name", user));
        copy.restore(original.dump());
        System.out.println("restored " + copy.get("name"));
        original.put("age", 36);
        copy.restoreAndReplace(original.dump(), 1, TimeUnit.HOURS);
        System.out.println("replaced " + copy.get("age") + " " + (copy.remainTimeToLive() > 0));
    }

    public static void main(String[] address) {
        var config = new Config().setMinCleanUpDelay(1).setMaxCleanUpDelay(2);
        config.useSingleServer().setAddress("redis://" + address[0] + ":" + address[1]);
        var client = Redisson.create(config);
        try (var users = new Scanner(System.in)) {
            users.forEachRemaining(user -> {
                expireEntries(client, user);
                copyMap(client, user);
            });
        } finally {
            client.shutdown();
        }
    }
}
