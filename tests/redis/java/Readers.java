// A client for tests/failover.py that reads only from replicas. Arguments: the addresses of the
// Sentinels. A turn counts only if several reads, at any of the replicas, have seen its write.

import io.lettuce.core.ReadFrom;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import java.time.Duration;
import java.util.concurrent.CancellationException;

public class Readers {
    public static void main(String[] addresses) throws InterruptedException {
        var timeout = Duration.ofSeconds(2);
        var uri = RedisURI.builder().withSentinelMasterId("shop").withTimeout(timeout);
        for (String address : addresses) {
            var sentinel = RedisURI.create("redis://" + address);
            sentinel.setTimeout(timeout);
            uri.withSentinel(sentinel);
        }
        var connection = MasterReplica.connect(RedisClient.create(), StringCodec.UTF8, uri.build());
        connection.setReadFrom(ReadFrom.ANY_REPLICA);
        var client = connection.sync();
        for (long turn = 0;; turn++, Thread.sleep(50)) {
            try {
                String value = Long.toString(turn);
                client.set("key", value);
                int seen = 0;
                while (seen < 10 && value.equals(client.get("key"))) seen++;
                if (seen == 10) client.incr("turns");
            } catch (RedisException | CancellationException error) {
                System.err.println(error);
            }
        }
    }
}
