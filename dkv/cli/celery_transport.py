"""The part of `dkv files celery` that keeps jobs from vanishing.

It is printed, not imported, because an application's machine need not have dkv. It keeps kombu's
queues and its record of unacknowledged jobs, so programs with and without it can share them.

- A script pops a job and records it under a new delivery tag. The record is backdated, so that any
  worker soon restores a job whose reply was lost. kombu renews it when the job arrives.
- A script cannot block, and no command waits for several lists without popping. So an idle worker
  pops from a *bell* next to each queue, and runs the script after a second even if none rings.
- A closed channel restores its jobs, but fails if its node has. The process's next one then does.
"""

TEXT = '''\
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
_abandoned = set()  # the delivery tags of closed channels


class _QoS(kombu_redis.QoS):
    def append(self, message, delivery_tag):
        try:
            super().append(message, delivery_tag)
        except redis.RedisError:  # the script has recorded the job already
            virtual.QoS.append(self, message, delivery_tag)

    def restore_visible(self, start=0, num=10, interval=None):
        self.channel.leave_hung_node()
        with contextlib.suppress(redis.RedisError):  # the next call tries again
            for tag in list(_abandoned):
                self.restore_by_tag(tag)
                _abandoned.discard(tag)
            super().restore_visible(start, num, 1)


class _Channel(kombu_redis.SentinelChannel):
    QoS = _QoS
    acked_queues, is_idle, ticket = frozenset(), False, None

    def bell(self, queue):  # a list that wakes idle workers
        return f"{self.global_keyprefix}{queue}{self.sep}bell"

    def _put(self, queue, message, **options):
        super()._put(queue, message, **options)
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

    def leave_hung_node(self):  # kombu 5.6 would wait forever
        if self.ticket and self._in_poll and time.monotonic() > self._brpop_sent_at + 4:
            with contextlib.suppress(OSError, AttributeError), selectors.DefaultSelector() as poll:
                poll.register(self._in_poll._sock.fileno(), selectors.EVENT_READ)
                if not poll.select(0):
                    self._in_poll._sock.shutdown(socket.SHUT_RDWR)

    def close(self):
        try:
            with contextlib.suppress(redis.RedisError):
                super().close()
        finally:
            if self._qos:
                _abandoned.update(self._qos._delivered.keys() - self._qos._dirty)


kombu_redis.SentinelTransport.Channel = _Channel
'''
