// gRPC's sockets, timers and deferred work, on the threads that poll dkv's completion queues.
//
// gRPC's own EventEngine reads sockets in a pool of threads, which then wake dkv's thread. That
// doubles the CPU time of a put. This file replaces it, and the polling layer below it ("iomgr").
// The functions at the end have the names of gRPC's, so rpc/ is the same for every gRPC.
//
// A process has one engine with one epoll set. A completion queue that is empty takes a *turn*: it
// waits for events, and runs the jobs that are due. Of several threads, only the *leader* waits in
// epoll and reads; the others wait until their queue has a completion, or until they can lead. If
// nobody polls, as in an idle client, a backup thread takes turns, so that pings are answered.
#include <grpc/event_engine/event_engine.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <condition_variable>
#include <deque>
#include <list>
#include <map>
#include <mutex>
#include <thread>

#include "src/core/lib/event_engine/default_event_engine_factory.h"
#include "src/core/lib/event_engine/posix_engine/native_posix_dns_resolver.h"
#include "src/core/lib/iomgr/ev_posix.h"
#include "src/core/lib/iomgr/event_engine_shims/endpoint.h"
#include "src/core/lib/iomgr/event_engine_shims/tcp_client.h"
#include "src/core/lib/iomgr/tcp_client.h"
#include "src/core/lib/iomgr/tcp_client_posix.h"
#include "src/core/lib/iomgr/tcp_server.h"
#include "src/core/lib/resource_quota/resource_quota.h"
#include "src/core/util/crash.h"
#include "src/core/util/strerror.h"

using namespace grpc_event_engine::experimental;
using grpc_core::ExecCtx;

struct grpc_pollset {
    gpr_mu mu;           // the lock of its completion queue
    bool kicked = false; // the queue has got a completion; guarded by the engine's lock
};

namespace {

using Address = EventEngine::ResolvedAddress;
using Clock = std::chrono::steady_clock;
using Done = absl::AnyInvocable<void(absl::Status)>;
using Job = absl::AnyInvocable<void()>;
using Lock = std::unique_lock<std::mutex>;

constexpr size_t READ_MAX = 256 << 10; // bytes from one socket in a turn
constexpr int EVENTS_MAX = 16;         // sockets in a turn
constexpr size_t PIECES_MAX = 256;     // in one sendmsg
constexpr std::chrono::milliseconds BACKUP_PAUSE{1000};
constexpr std::chrono::hours WAIT_MAX{24 * 365}; // gRPC's "never" would overflow the clock

class Socket;

class Engine final : public EventEngine {
   public:
    Engine();
    void add_pollset();
    void remove_pollset();
    // Returns after a kick of `pollset`, after any event, or at `until`. False: there was no event.
    bool take_turn(grpc_pollset *pollset, Clock::time_point until);
    void kick(grpc_pollset *pollset);
    void run_jobs();
    // Returns the number that the socket has in events.
    uint64_t add(std::shared_ptr<Socket> socket);
    void remove(uint64_t id);
    // An event follows if the socket is ready now, and whenever it becomes ready.
    bool watch(int operation, int fd, uint64_t id);

    void Run(Job job) override;
    void Run(Closure *closure) override {
        Run([closure] { closure->Run(); });
    }
    TaskHandle RunAfter(Duration wait, Job job) override;
    TaskHandle RunAfter(Duration wait, Closure *closure) override {
        return RunAfter(wait, [closure] { closure->Run(); });
    }
    bool Cancel(TaskHandle handle) override;
    ConnectionHandle Connect(OnConnectCallback done, const Address &to,
                             const EndpointConfig &config, MemoryAllocator memory,
                             Duration timeout) override;
    bool CancelConnect(ConnectionHandle) override {
        return false;
    }
    bool IsWorkerThread() override {
        return runs_jobs;
    }
    // It would block, but gets only IP addresses: rpc/lookup.c resolves names.
    absl::StatusOr<std::unique_ptr<DNSResolver>> GetDNSResolver(
        const DNSResolver::ResolverOptions &) override {
        return std::make_unique<NativePosixDNSResolver>(shared_from_this());
    }
    absl::StatusOr<std::unique_ptr<Listener>> CreateListener(
        Listener::AcceptCallback, Done, const EndpointConfig &,
        std::unique_ptr<MemoryAllocatorFactory>) override {
        return absl::UnimplementedError("rpc/listener.c accepts the connections");
    }

   private:
    struct Follower {
        grpc_pollset *pollset;
        std::condition_variable woken;
    };

    void follow(Lock &held, grpc_pollset *pollset, Clock::time_point until);
    bool lead(Lock &held, grpc_pollset *pollset, Clock::time_point until);
    void wake_leader();
    void back_up();

    static inline thread_local bool runs_jobs; // this thread will run the jobs that it adds
    const int epoll = epoll_create1(EPOLL_CLOEXEC);
    const int bell = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK); // its number in events is 0
    char received[READ_MAX];                                 // belongs to the leader

    std::mutex lock; // guards the fields below; taken after the lock of a socket
    std::deque<Job> jobs;
    std::map<std::pair<Clock::time_point, uint64_t>, Job> timers;
    absl::flat_hash_map<uint64_t, std::shared_ptr<Socket>> sockets;
    uint64_t last_id = 0; // of timers and sockets
    grpc_pollset *leader = nullptr;
    std::optional<Clock::time_point> leader_sleeps_until;
    std::list<Follower> followers;
    uint64_t n_turns = 0;
    size_t n_pollsets = 0;
    bool has_backup = false;
    std::condition_variable backup_woken;
};

// It is never destroyed, because the backup thread may run while the process exits.
Engine &engine() {
    static auto *only = new std::shared_ptr<Engine>(std::make_shared<Engine>());
    return **only;
}

// ---- sockets ----

// rpc/reason.c knows these texts.
absl::Status failure(const char *what, int error) {
    return absl::UnavailableError(absl::StrCat(what, ": ", grpc_core::StrError(error)));
}

void set_option(int fd, int level, int name, int value) {
    setsockopt(fd, level, name, &value, sizeof value);
}

// Calls `done` as a job, unless it has been called.
void finish(Done &done, absl::Status status) {
    if (!done) return;
    engine().Run([done = std::exchange(done, nullptr), status]() mutable { done(status); });
}

class Socket : public std::enable_shared_from_this<Socket> {
   public:
    Socket(int fd, MemoryAllocator memory) : fd(fd), memory(std::move(memory)) {
        set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1);
    }

    // `connected` is empty if the socket has been accepted; otherwise it has `timeout` to connect.
    void start(Done connected = nullptr, EventEngine::Duration timeout = {}) {
        Lock held(lock);
        on_connect = std::move(connected);
        if (on_connect) {
            timer = engine().RunAfter(timeout, [self = shared_from_this()] { self->time_out(); });
        }
        id = engine().add(shared_from_this());
        if (!engine().watch(EPOLL_CTL_ADD, fd, id)) end_locked(failure("epoll_ctl", errno));
    }

    Address address(decltype(getpeername) ask) {
        Lock held(lock);
        sockaddr_storage found = {.ss_family = AF_INET};
        socklen_t size = sizeof found;
        if (ask(fd, reinterpret_cast<sockaddr *>(&found), &size)) size = sizeof(sockaddr_in);
        return Address(reinterpret_cast<sockaddr *>(&found), size);
    }

    // Only a turn reads. So dkv handles what has arrived before a fast peer can send more.
    void read(Done done, SliceBuffer *to) {
        Lock held(lock);
        on_read = std::move(done);
        input = to;
        if (fd < 0) return finish(on_read, ended);
        if (std::exchange(has_input, false)) engine().watch(EPOLL_CTL_MOD, fd, id);
    }

    // True: all is written, and `done` is not called.
    bool write(Done done, SliceBuffer *from) {
        Lock held(lock);
        output = from->c_slice_buffer();
        std::optional<absl::Status> result = fd < 0 ? ended : send_some();
        if (result && result->ok()) return true;
        on_write = std::move(done);
        if (result) finish(on_write, *result);
        return false;
    }

    void handle(uint32_t events, char *scratch) {
        Lock held(lock);
        if (fd < 0) return;
        if (on_connect) finish_connecting();
        if (on_write) {
            if (auto result = send_some()) finish(on_write, *result);
        }
        bool hung_up = events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR);
        if (!hung_up && !(events & EPOLLIN)) return;
        bool may_have_more = !on_read || receive(scratch);
        has_input = may_have_more || hung_up;
    }

    void end() {
        Lock held(lock);
        end_locked(absl::UnavailableError("Socket closed"));
    }

   private:
    void time_out() {
        Lock held(lock);
        if (on_connect) end_locked(failure("connect", ETIMEDOUT));
    }

    void finish_connecting() {
        engine().Cancel(timer);
        int error = 0;
        socklen_t size = sizeof error;
        getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &size);
        finish(on_connect, error ? failure("connect", error) : absl::OkStatus());
    }

    // The bytes count in the server's memory quota until gRPC frees them. An idle connection has no
    // buffer. Returns true if there may be more.
    bool receive(char *scratch) {
        ssize_t n = recv(fd, scratch, READ_MAX, MSG_DONTWAIT);
        if (n < 0 && errno == EAGAIN) return false;
        if (n <= 0) {
            finish(on_read,
                   n ? failure("recvmsg", errno) : absl::UnavailableError("Socket closed"));
            return true;
        }
        grpc_slice bytes = memory.MakeSlice(static_cast<size_t>(n));
        memcpy(GRPC_SLICE_START_PTR(bytes), scratch, static_cast<size_t>(n));
        input->AppendIndexed(Slice(bytes));
        finish(on_read, absl::OkStatus());
        return n == READ_MAX;
    }

    // Removes from `output` what it has sent. No result: the socket is full.
    std::optional<absl::Status> send_some() {
        while (output->length > 0) {
            iovec pieces[PIECES_MAX];
            msghdr message = {.msg_iov = pieces, .msg_iovlen = std::min(output->count, PIECES_MAX)};
            for (size_t i = 0; i < message.msg_iovlen; i++) {
                grpc_slice &piece = output->slices[i];
                pieces[i] = {GRPC_SLICE_START_PTR(piece), GRPC_SLICE_LENGTH(piece)};
            }
            ssize_t n = sendmsg(fd, &message, MSG_DONTWAIT | MSG_NOSIGNAL);
            if (n < 0 && errno == EAGAIN) return std::nullopt;
            if (n < 0) return failure("sendmsg", errno);
            if (static_cast<size_t>(n) == output->length) break;
            SliceBuffer sent;
            grpc_slice_buffer_move_first(output, static_cast<size_t>(n), sent.c_slice_buffer());
        }
        grpc_slice_buffer_reset_and_unref(output);
        return absl::OkStatus();
    }

    // A forked child may have a copy of the descriptor, so close() alone would not be enough.
    void end_locked(absl::Status why) {
        if (fd < 0) return;
        engine().watch(EPOLL_CTL_DEL, fd, id);
        engine().remove(id);
        shutdown(fd, SHUT_RDWR);
        close(std::exchange(fd, -1));
        ended = why;
        for (Done *done : {&on_connect, &on_read, &on_write}) finish(*done, why);
    }

    std::mutex lock;
    int fd; // −1: it has ended
    uint64_t id = 0;
    EventEngine::TaskHandle timer{};
    absl::Status ended;
    MemoryAllocator memory;
    Done on_connect, on_read, on_write;
    SliceBuffer *input = nullptr;
    grpc_slice_buffer *output = nullptr;
    bool has_input = false; // perhaps, and no event will tell
};

// A socket, as gRPC owns it.
class Connection final : public EventEngine::Endpoint {
   public:
    explicit Connection(std::shared_ptr<Socket> socket)
        : socket(socket), peer(socket->address(getpeername)), own(socket->address(getsockname)) {
    }
    ~Connection() override {
        socket->end();
    }
    bool Read(Done done, SliceBuffer *to, ReadArgs) override {
        to->Clear();
        socket->read(std::move(done), to);
        return false;
    }
    bool Write(Done done, SliceBuffer *from, WriteArgs) override {
        return socket->write(std::move(done), from);
    }
    const Address &GetPeerAddress() const override {
        return peer;
    }
    const Address &GetLocalAddress() const override {
        return own;
    }
    std::shared_ptr<TelemetryInfo> GetTelemetryInfo() const override {
        return nullptr;
    }

   private:
    const std::shared_ptr<Socket> socket;
    const Address peer, own;
};

EventEngine::ConnectionHandle Engine::Connect(OnConnectCallback done, const Address &to,
                                              const EndpointConfig &config, MemoryAllocator memory,
                                              Duration timeout) {
    int fd = socket(to.address()->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd >= 0) {
        // The port that the kernel chooses must not keep a node from listening there later.
        set_option(fd, SOL_SOCKET, SO_REUSEADDR, 1);
        int patience_ms = config.GetInt(GRPC_ARG_KEEPALIVE_TIMEOUT_MS).value_or(0);
        set_option(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, patience_ms);
    }
    if (fd < 0 || (connect(fd, to.address(), to.size()) && errno != EINPROGRESS)) {
        Run([done = std::move(done), why = failure("connect", errno)]() mutable { done(why); });
        if (fd >= 0) close(fd);
        return ConnectionHandle::kInvalid;
    }
    auto socket = std::make_shared<Socket>(fd, std::move(memory));
    auto connected = [socket, done = std::move(done)](absl::Status status) mutable {
        if (status.ok()) return done(std::make_unique<Connection>(socket));
        socket->end();
        done(status);
    };
    socket->start(std::move(connected), timeout);
    return ConnectionHandle::kInvalid;
}

Engine::Engine() {
    epoll_event event = {.events = EPOLLIN | EPOLLET, .data = {.u64 = 0}};
    if (epoll < 0 || bell < 0 || epoll_ctl(epoll, EPOLL_CTL_ADD, bell, &event)) {
        grpc_core::Crash("gRPC cannot start: there are too many open files, or too little memory");
    }
}

uint64_t Engine::add(std::shared_ptr<Socket> socket) {
    Lock held(lock);
    sockets[++last_id] = std::move(socket);
    return last_id;
}

void Engine::remove(uint64_t id) {
    Lock held(lock);
    sockets.erase(id);
}

bool Engine::watch(int operation, int fd, uint64_t id) {
    epoll_event event = {.events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, .data = {.u64 = id}};
    return epoll_ctl(epoll, operation, fd, &event) == 0;
}

// ---- jobs and timers ----

void Engine::Run(Job job) {
    Lock held(lock);
    jobs.push_back(std::move(job));
    if (!runs_jobs) wake_leader();
}

EventEngine::TaskHandle Engine::RunAfter(Duration wait, Job job) {
    Clock::time_point due = Clock::now() + std::clamp<Duration>(wait, {}, WAIT_MAX);
    Lock held(lock);
    timers.emplace(std::pair(due, ++last_id), std::move(job));
    if (due < leader_sleeps_until) wake_leader();
    return {due.time_since_epoch().count(), static_cast<intptr_t>(last_id)};
}

bool Engine::Cancel(TaskHandle handle) {
    Lock held(lock);
    auto timer = timers.extract({Clock::time_point(Duration(handle.keys[0])), handle.keys[1]});
    held.unlock(); // destroying a job may add another
    return !timer.empty();
}

// Each job has a context of its own, as on gRPC's threads. Its end runs what the job has caused.
void Engine::run_jobs() {
    bool ran_jobs = std::exchange(runs_jobs, true);
    for (Lock held(lock); !jobs.empty(); held.lock()) {
        Job next = std::move(jobs.front());
        jobs.pop_front();
        held.unlock();
        ExecCtx::Get()->InvalidateNow();
        ExecCtx context;
        std::exchange(next, nullptr)();
    }
    runs_jobs = ran_jobs;
}

// ---- turns ----

void Engine::wake_leader() {
    if (std::exchange(leader_sleeps_until, std::nullopt)) eventfd_write(bell, 1);
}

void Engine::kick(grpc_pollset *pollset) {
    Lock held(lock);
    pollset->kicked = true;
    if (leader == pollset) wake_leader();
    for (Follower &follower : followers) {
        if (follower.pollset == pollset) follower.woken.notify_one();
    }
}

void Engine::follow(Lock &held, grpc_pollset *pollset, Clock::time_point until) {
    auto me = followers.emplace(followers.end());
    me->pollset = pollset;
    me->woken.wait_until(held, until, [&] { return !leader || pollset->kicked; });
    followers.erase(me);
}

// Timers come after sockets: after a pause of the process, the answer to a ping may be waiting.
bool Engine::lead(Lock &held, grpc_pollset *pollset, Clock::time_point until) {
    if (!timers.empty()) until = std::min(until, timers.begin()->first.first);
    int64_t wait_ms = std::chrono::ceil<std::chrono::milliseconds>(until - Clock::now()).count();
    if (pollset->kicked || !jobs.empty()) wait_ms = 0;
    if (wait_ms > 0) leader_sleeps_until = until;
    leader = pollset;
    n_turns++;
    held.unlock();
    epoll_event events[EVENTS_MAX];
    int n = epoll_wait(epoll, events, EVENTS_MAX, std::clamp<int64_t>(wait_ms, 0, INT_MAX));
    held.lock();
    leader_sleeps_until.reset();
    for (int i = 0; i < n; i++) {
        auto found = sockets.find(uint64_t{events[i].data.u64});
        if (found == sockets.end()) continue;
        std::shared_ptr<Socket> socket = found->second;
        held.unlock();
        std::exchange(socket, nullptr)->handle(events[i].events, received);
        held.lock();
    }
    leader = nullptr;
    if (n < 0) return false; // a signal, or the end of a pause
    for (auto now = Clock::now(); !timers.empty() && timers.begin()->first.first <= now;) {
        jobs.push_back(std::move(timers.extract(timers.begin()).mapped()));
    }
    return n > 0;
}

bool Engine::take_turn(grpc_pollset *pollset, Clock::time_point until) {
    Lock held(lock);
    if (leader) follow(held, pollset, until);
    bool had_events = !leader && lead(held, pollset, until);
    if (!leader && !followers.empty()) followers.front().woken.notify_one();
    held.unlock();
    ExecCtx::Get()->InvalidateNow();
    ExecCtx::Get()->Flush(); // reading may have exceeded a memory quota
    run_jobs();
    ExecCtx::Get()->InvalidateNow();
    held.lock();
    pollset->kicked = false; // the caller looks at its queue next
    return had_events;
}

// The thread ends when gRPC has nothing left to do.
void Engine::back_up() {
    Lock held(lock);
    while (n_pollsets || !sockets.empty() || !jobs.empty()) {
        uint64_t n_before = n_turns;
        backup_woken.wait_for(held, BACKUP_PAUSE);
        if (leader || n_turns != n_before) continue;
        size_t n_left = sockets.size() / EVENTS_MAX + 1;
        held.unlock();
        for (grpc_pollset none; n_left > 0; n_left--) {
            ExecCtx context;
            if (!take_turn(&none, Clock::now())) break;
        }
        held.lock();
    }
    has_backup = false;
}

// The thread inherits the signal mask, so that only the program's threads receive signals.
void Engine::add_pollset() {
    Lock held(lock);
    n_pollsets++;
    if (std::exchange(has_backup, true)) return;
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    std::thread([this] { back_up(); }).detach();
    pthread_sigmask(SIG_SETMASK, &before, nullptr);
}

void Engine::remove_pollset() {
    Lock held(lock);
    if (--n_pollsets == 0) backup_woken.notify_one();
}

grpc_core::MemoryQuotaRefPtr quota_of(const EndpointConfig &config) {
    void *quota = config.GetVoidPointer(GRPC_ARG_RESOURCE_QUOTA);
    return static_cast<grpc_core::ResourceQuota *>(quota)->memory_quota();
}

grpc_endpoint *accepted(int fd, const grpc_core::MemoryQuotaRefPtr &quota) {
    auto socket = std::make_shared<Socket>(fd, quota->CreateMemoryOwner());
    socket->start();
    return grpc_event_engine_endpoint_create(std::make_unique<Connection>(socket));
}

} // namespace

// ---- what gRPC calls: the engine and completion queues ----

std::shared_ptr<EventEngine> grpc_event_engine::experimental::DefaultEventEngineFactory() {
    return engine().shared_from_this();
}

size_t grpc_pollset_size() {
    return sizeof(grpc_pollset);
}

void grpc_pollset_init(grpc_pollset *pollset, gpr_mu **mu) {
    *mu = &(new (pollset) grpc_pollset)->mu;
    gpr_mu_init(*mu);
    engine().add_pollset();
}

grpc_error_handle grpc_pollset_work(grpc_pollset *pollset, grpc_pollset_worker **,
                                    grpc_core::Timestamp deadline) {
    std::chrono::milliseconds wait((deadline - grpc_core::Timestamp::Now()).millis());
    gpr_mu_unlock(&pollset->mu);
    engine().take_turn(pollset, Clock::now() + std::clamp<decltype(wait)>(wait, {}, WAIT_MAX));
    gpr_mu_lock(&pollset->mu);
    return absl::OkStatus();
}

grpc_error_handle grpc_pollset_kick(grpc_pollset *pollset, grpc_pollset_worker *) {
    engine().kick(pollset);
    return absl::OkStatus();
}

// The jobs close the connections of the channels that were destroyed last.
void grpc_pollset_shutdown(grpc_pollset *, grpc_closure *done) {
    auto *last_jobs = grpc_core::NewClosure([](absl::Status) { engine().run_jobs(); });
    ExecCtx::Run(DEBUG_LOCATION, last_jobs, absl::OkStatus());
    ExecCtx::Run(DEBUG_LOCATION, done, absl::OkStatus());
}

void grpc_pollset_destroy(grpc_pollset *pollset) {
    gpr_mu_destroy(&pollset->mu);
    engine().remove_pollset();
}

// ---- what gRPC calls: connections ----

int64_t grpc_tcp_client_connect(grpc_closure *done, grpc_endpoint **endpoint, grpc_pollset_set *,
                                const EndpointConfig &config, const grpc_resolved_address *to,
                                grpc_core::Timestamp deadline) {
    return event_engine_tcp_client_connect(done, endpoint, config, to, deadline);
}

// grpc_server_add_channel_from_fd only passes the result of the first function to the second.
grpc_fd *grpc_fd_create(int fd, const char *, bool) {
    return reinterpret_cast<grpc_fd *>(static_cast<intptr_t>(fd));
}

grpc_endpoint *grpc_tcp_create_from_fd(grpc_fd *fd, const EndpointConfig &config,
                                       absl::string_view) {
    return accepted(static_cast<int>(reinterpret_cast<intptr_t>(fd)), quota_of(config));
}

// It has no port: rpc/listener.c hands it the encrypted connections, as a dkv_rpc_fd_handler.
struct grpc_tcp_server final : grpc_core::TcpServerFdHandler {
    void Handle(int, int fd, grpc_byte_buffer *) override {
        ExecCtx context;
        on_accept(user, accepted(fd, quota), nullptr, nullptr);
    }

    grpc_core::RefCount refs;
    grpc_core::MemoryQuotaRefPtr quota;
    grpc_tcp_server_cb on_accept;
    void *user;
    grpc_closure *on_end;
};

grpc_error_handle grpc_tcp_server_create(grpc_closure *on_end, const EndpointConfig &config,
                                         grpc_tcp_server_cb on_accept, void *user,
                                         grpc_tcp_server **out) {
    grpc_tcp_server *server = *out = new grpc_tcp_server;
    server->quota = quota_of(config);
    server->on_accept = on_accept;
    server->user = user;
    server->on_end = on_end;
    return absl::OkStatus();
}

grpc_core::TcpServerFdHandler *grpc_tcp_server_create_fd_handler(grpc_tcp_server *server) {
    return server;
}

grpc_tcp_server *grpc_tcp_server_ref(grpc_tcp_server *server) {
    server->refs.Ref();
    return server;
}

void grpc_tcp_server_unref(grpc_tcp_server *server) {
    if (!server->refs.Unref()) return;
    ExecCtx::Run(DEBUG_LOCATION, server->on_end, absl::OkStatus());
    delete server;
}

grpc_error_handle grpc_tcp_server_add_port(grpc_tcp_server *, const grpc_resolved_address *,
                                           int *) {
    return absl::UnimplementedError("rpc/listener.c accepts the connections");
}

void grpc_tcp_server_start(grpc_tcp_server *, const std::vector<grpc_pollset *> *) {
}
void grpc_tcp_server_shutdown_listeners(grpc_tcp_server *) {
}
