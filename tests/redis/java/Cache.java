// Reads keys through the cache of Lettuce, see tests/client_caches.py.
import io.lettuce.core.RedisClient;
import io.lettuce.core.TrackingArgs;
import io.lettuce.core.support.caching.CacheAccessor;
import io.lettuce.core.support.caching.ClientSideCaching;
import java.util.Objects;
import java.util.Scanner;
import java.util.concurrent.ConcurrentHashMap;

public class Cache {
  public static void main(String[] arguments) {
    try (var client = RedisClient.create("redis://" + arguments[0])) {
      var values = CacheAccessor.forMap(new ConcurrentHashMap<String, String>());
      var cache = ClientSideCaching.enable(values, client.connect(), TrackingArgs.Builder.enabled());
      for (var input = new Scanner(System.in); input.hasNextLine(); ) {
        System.out.println(Objects.toString(cache.get(input.nextLine()), "nil"));
      }
    }
  }
}
