"""The part of `dkv files celery` that keeps jobs from vanishing.

It is printed, not imported, because an application's machine need not have dkv. It keeps kombu's
queues and its record of unacknowledged jobs, so programs with and without it can share them.

- A script pops a job and records it under a new delivery tag. The record is backdated, so that any
  worker soon restores a job whose reply was lost. kombu renews it when the job arrives.
- A script cannot block, and no command waits for several lists without popping. So an idle worker
  pops from a *bell* next to each queue, and runs the script after a second even if none rings.
- A closed channel restores its jobs, but fails if its node has. The process's next one then does.
- Jobs are restored in batches. After a failure, those with a distant ETA return one batch a second,
  at the back of their queues. Otherwise the worker would fetch them all before any new job.
- kombu may use a channel that it has closed to reconnect. That raises an error which it retries.
- A failed acknowledgement is retried. kombu would count the job against the prefetch limit forever.
- A connection whose reply is late asks the Sentinels. If they name another master, the process
  shuts down all its sockets to the old one, so that a hung node looks like a dead one. An idle
  worker notices because it looks for abandoned jobs every second.
"""

TEXT = '''\
class _Failover:  # without this, each connection to a hung node would time out in turn
    links = weakref.WeakValueDictionary()

    def connect_to(self, address):
        self.links[id(self)] = self
        super().connect_to(address)

    def read_response(self, *args, **options):
        try:
            for _ in range(12):  # socket_timeout begins after these three seconds
                if not self._sock or self.can_read(0.25):
                    break
                self.leave_old_master()
        except BaseException:  # the next command must not get this reply
            self.disconnect()
            raise
        return super().read_response(*args, **options)

    def leave_old_master(self):
        pool, node = self.connection_pool, (self.host, self.port)
        with contextlib.suppress(redis.RedisError):
            if pool.sentinel_manager.discover_master(pool.service_name) != node:
                for link in (ref() for ref in self.links.valuerefs()):
                    with contextlib.suppress(OSError, AttributeError, TypeError):  # it is closed
                        if (link.host, link.port) == node and link.pid == os.getpid():
                            link._sock.shutdown(socket.SHUT_RDWR)


class _Connection(_Failover, redis.sentinel.SentinelManagedConnection):
    pass


class _TLSConnection(_Failover, redis.sentinel.SentinelManagedSSLConnection):
    pass


# kombu pops a job before it records it, and loses it if a node fails in between. These classes
# do both in one step. If that step's reply is lost, the job returns to its queue after _CLAIM_S.
_CLAIM_S = 10
_TAKE = """
for i = 3, #KEYS do
    local job = redis.call('RPOP', KEYS[i])
    if job then
        redis.call('HSET', KEYS[1], ARGV[1], '[' .. job .. ', "", ' .. ARGV[i] .. ']')
        redis.call('ZADD', KEYS[2], ARGV[2], ARGV[1])
        return {ARGV[i], job}
    end
end"""
_PUSH_ANYWAY = """
redis.call('LREM', KEYS[1], 0, '') -- a full store accepts a script that begins with a removal
redis.call('LPUSH', KEYS[1], 'x')
redis.call('EXPIRE', KEYS[1], 60)"""
_RESTORE = """
for i, job in ipairs(cjson.decode(ARGV[1])) do
    if job.lists and redis.call('HDEL', KEYS[1], job.tag) == 1 then
        for _, list in ipairs(job.lists) do redis.call(ARGV[2], KEYS[list], ARGV[i + 2]) end
    end
    if redis.call('HEXISTS', KEYS[1], job.tag) == 0 then redis.call('ZREM', KEYS[2], job.tag) end
end"""
_BATCH = 50
_abandoned = {}  # the delivery tags of closed channels, and when their jobs are due
_finished = set()  # those whose acknowledgement has failed


def _ask_for_room(client, key):
    # A full store accepts a worker's small writes for ten seconds after a plain pop.
    client.eval(_PUSH_ANYWAY, 1, key)
    client.rpop(key)


class _QoS(kombu_redis.QoS):
    restored_at = 0

    def append(self, message, delivery_tag):
        try:
            super().append(message, delivery_tag)
        except redis.RedisError as error:  # the script has recorded the job already
            virtual.QoS.append(self, message, delivery_tag)
            if not isinstance(error, redis.OutOfMemoryError):
                return
            index = self.channel.global_keyprefix + self.unacked_index_key
            client = redis.Redis(connection_pool=self.channel.pool)
            with contextlib.suppress(redis.RedisError):
                _ask_for_room(client, f"{index}.room")
                client.zadd(index, {delivery_tag: time.time()})

    def ack(self, delivery_tag):
        try:
            super().ack(delivery_tag)
        except redis.RedisError:
            _finished.add(delivery_tag)
            virtual.QoS.ack(self, delivery_tag)

    def reject(self, delivery_tag, requeue=False):
        try:
            super().reject(delivery_tag, requeue)
        except redis.RedisError:
            if requeue:
                _abandoned[delivery_tag] = 0
            else:
                _finished.add(delivery_tag)
            virtual.QoS.ack(self, delivery_tag)

    def restore_unacked(self, client=None):
        self._flush()
        for tag, message in self._delivered.items():
            try:
                _abandoned[tag] = datetime.fromisoformat(message.headers["eta"]).timestamp()
            except (LookupError, TypeError, ValueError):
                _abandoned[tag] = 0
        self._delivered.clear()

    def restore_unacked_once(self, stderr=None):
        takes_jobs = bool(self._delivered or self.channel.acked_queues)
        super().restore_unacked_once(stderr)
        if takes_jobs:
            with contextlib.suppress(redis.RedisError):
                self.restore_due(_CLAIM_S if self.channel.has_failed else float("inf"))

    def restore_visible(self, start=0, num=10, interval=None):
        with contextlib.suppress(redis.RedisError):  # the next call tries again
            self.restore_due(_CLAIM_S)
            self.restore(list(_abandoned)[:_BATCH], "LPUSH")
            index = self.channel.global_keyprefix + self.unacked_index_key
            client = redis.Redis(connection_pool=self.channel.pool)
            until = time.time() - self.visibility_timeout
            late = client.zrangebyscore(index, 0, until, start, num or 10 * _BATCH)
            self.restore([tag.decode() for tag in reversed(late)], "RPUSH")
        self.restored_at = time.monotonic()

    def restore_due(self, within_s):
        for tag in list(_finished):
            self._remove_from_indices(tag).execute()
            _finished.discard(tag)
        until = time.time() + within_s
        self.restore([tag for tag, due in _abandoned.copy().items() if due < until][::-1], "RPUSH")

    def restore(self, tags, push):
        channel, queues_of = self.channel, functools.cache(self.channel._lookup)
        for batch in (tags[at : at + _BATCH] for at in range(0, len(tags), _BATCH)):
            client, prefix = redis.Redis(connection_pool=channel.pool), channel.global_keyprefix
            keys = {self.unacked_key: 1, self.unacked_index_key: 2}
            plan, jobs = [{"tag": tag} for tag in batch], [""] * len(batch)
            for i, record in enumerate(client.hmget(prefix + self.unacked_key, batch)):
                if record:
                    job, *route = loads(record)
                    with contextlib.suppress(KeyError, TypeError):
                        job["headers"]["redelivered"] = True
                        job["properties"]["delivery_info"]["redelivered"] = True
                    priority = channel._get_message_priority(job)
                    lists = (channel._q_for_pri(queue, priority) for queue in queues_of(*route))
                    plan[i]["lists"] = [keys.setdefault(key, len(keys) + 1) for key in lists]
                    jobs[i] = dumps(job)
            names = [prefix + key for key in keys]
            client.eval(_RESTORE, len(names), *names, dumps(plan), push, *jobs)
            for tag in batch:
                _abandoned.pop(tag, None)


class _Channel(kombu_redis.SentinelChannel):
    QoS, connection_class, connection_class_ssl = _QoS, _Connection, _TLSConnection
    acked_queues, is_idle, has_failed, ticket = frozenset(), False, False, None

    def check_open(self):
        if not (self.connection and self.connection.client):
            raise redis.ConnectionError("the channel was closed after a failure")

    def _connparams(self, asynchronous=False):
        self.check_open()
        return super()._connparams(asynchronous)

    def typeof(self, *args, **options):
        self.check_open()
        return super().typeof(*args, **options)

    def bell(self, queue):  # a list that wakes idle workers
        return f"{self.global_keyprefix}{queue}{self.sep}bell"

    def _put(self, queue, message, **options):
        super()._put(queue, message, **options)
        if options.get("_publish_batch"):  # the job has not been sent yet
            return
        bell, pipe = self.bell(queue), redis.Redis(connection_pool=self.pool).pipeline(False)
        with contextlib.suppress(redis.RedisError):  # workers also look once a second
            pipe.lpush(bell, "").ltrim(bell, 0, 15).expire(bell, 2).execute()

    def basic_consume(self, queue, no_ack, *args, **options):
        if not no_ack:
            self.acked_queues |= {queue}
        return super().basic_consume(queue, no_ack, *args, **options)

    def _brpop_start(self, timeout=None):
        queues, self.ticket = self._queue_cycle.consume(len(self.active_queues)), None
        if self.acked_queues.isdisjoint(queues):
            return super()._brpop_start(timeout)
        if _abandoned and time.monotonic() > self.qos.restored_at + 2:  # gevent has no timer for it
            self.qos.restore_visible(num=self.unacked_restore_limit)
        self.ticket = str(uuid.uuid4())
        if self.is_idle:
            command = ["BRPOP", *map(self.bell, queues), 1]
        else:
            lists = {self._q_for_pri(q, step): q for step in self.priority_steps for q in queues}
            keys = [self.unacked_key, self.unacked_index_key, *lists]
            since = max(0, time.time() - max(0, self.visibility_timeout - _CLAIM_S))
            command = ["EVAL", _TAKE, len(keys), *(self.global_keyprefix + key for key in keys)]
            command += [self.ticket, since, *map(dumps, lists.values())]
        self.client.connection.send_command(*command)
        self._in_poll, self._brpop_sent_at = self.client.connection, time.monotonic()

    def _brpop_read(self, **options):
        if not self.ticket:
            return super()._brpop_read(**options)
        try:
            reply = self.client.connection.read_response()
        except redis.RedisError:
            _abandoned[self.ticket] = 0
            raise
        finally:
            self._in_poll = None
        if self.is_idle or not reply:
            self.is_idle = not self.is_idle
            raise Empty
        try:
            queue, job = map(loads, reply)
            job["properties"]["delivery_tag"] = self.ticket
        except (ValueError, LookupError, TypeError):  # not a job, so it must not return
            self.qos._remove_from_indices(self.ticket).execute()
            raise
        if queue not in self.acked_queues:
            self.qos._remove_from_indices(self.ticket).execute()
        self._queue_cycle.rotate(queue)
        self.connection._deliver(job, queue)
        return True

    def _do_restore_message(self, payload, exchange, routing_key, pipe, leftmost=False):
        for queue in self._lookup(exchange, routing_key):  # kombu drops the job if this fails
            super()._do_restore_message(payload, "", queue, pipe, leftmost)

    def close(self):
        try:
            with contextlib.suppress(redis.RedisError):
                super().close()
        finally:
            if self._qos:
                self._qos.restore_unacked()


def _collect(transport, connection):  # kombu calls this to close a connection that has failed
    for channel in transport.channels:
        channel.has_failed = True
    transport.client._do_close_self()


def _register(transport, connection, loop):
    kombu_redis.Transport.register_with_event_loop(transport, connection, loop)
    loop.call_repeatedly(1, transport.cycle.maybe_restore_messages)


kombu_redis.SentinelTransport.Channel = _Channel
kombu_redis.SentinelTransport._collect = _collect
if not hasattr(_Channel, "unacked_restore_interval"):  # kombu 5.6
    kombu_redis.SentinelTransport.register_with_event_loop = _register
'''
