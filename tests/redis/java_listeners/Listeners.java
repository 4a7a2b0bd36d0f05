// Redisson with its default settings, for tests/redis/test_listeners.py. Arguments: host and port.
// For each name on the standard input, it changes some objects. Prints what their listeners hear.

import java.time.Duration;
import java.util.Scanner;
import org.redisson.Redisson;
import org.redisson.api.DeletedObjectListener;
import org.redisson.api.ExpiredObjectListener;
import org.redisson.api.RedissonClient;
import org.redisson.api.listener.*;
import org.redisson.api.map.event.EntryCreatedListener;
import org.redisson.api.stream.StreamAddArgs;
import org.redisson.config.Config;

public class Listeners {
    static void say(String event, Object name) {
        System.out.println(event + " " + name);
    }

    static void changeValues(RedissonClient client, String user) {
        var bucket = client.getBucket(user + ":bucket");
        bucket.addListener((SetObjectListener) name -> say("set", name));
        bucket.addListener((DeletedObjectListener) name -> say("deleted", name));
        bucket.addListener((ExpiredObjectListener) name -> say("expired", name));
        bucket.set("first");
        bucket.delete();
        bucket.set("second", Duration.ofMillis(300));

        var counter = client.getAtomicLong(user + ":counter");
        counter.addListener((IncrByListener) name -> say("added", name));
        counter.addAndGet(2);
    }

    static void changeCollections(RedissonClient client, String user) {
        var map = client.getMap(user + ":map");
        map.addListener((MapPutListener) (name, field) -> say("added", name));
        map.addListener((MapRemoveListener) (name, field) -> say("removed", name));
        map.addListener((ExpiredObjectListener) name -> say("expired", name));
        map.put("a", 1); // a script
        map.fastPut("b", 2);
        map.remove("a");
        map.expire(Duration.ofMillis(300));

        var list = client.getList(user + ":list");
        list.addListener((ListAddListener) name -> say("added", name));
        list.addListener((ListRemoveListener) name -> say("removed", name));
        list.add("a");
        list.remove("a");

        var set = client.getSet(user + ":set");
        set.addListener((SetAddListener) name -> say("added", name));
        set.add("a");

        var scores = client.getScoredSortedSet(user + ":scores");
        scores.addListener((ScoredSortedSetAddListener) name -> say("added", name));
        scores.add(1, "a");

        var stream = client.getStream(user + ":stream");
        stream.addListener((StreamAddListener) name -> say("added", name));
        stream.add(StreamAddArgs.entry("a", 1));

        var cache = client.getMapCache(user + ":cache");
        cache.addListener((EntryCreatedListener<?, ?>) entry -> say("added", entry.getValue()));
        cache.put("a", user + ":entry");
    }

    public static void main(String[] address) {
        var config = new Config();
        config.useSingleServer().setAddress("redis://" + address[0] + ":" + address[1]);
        var client = Redisson.create(config);
        try {
            for (var users = new Scanner(System.in); users.hasNextLine(); ) {
                String user = users.nextLine();
                changeValues(client, user);
                changeCollections(client, user);
            }
        } finally {
            client.shutdown();
        }
    }
}
