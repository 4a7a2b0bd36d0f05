// Spring Session's indexed repository with its default settings, for tests/redis/test_listeners.py.
// Arguments: host and port. For each user's name on the standard input, one session is deleted and
// another one expires. Prints the events that Spring publishes.

import java.time.Duration;
import java.util.Scanner;
import org.springframework.context.ApplicationListener;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.Session;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.AbstractSessionEvent;

public class Sessions {
    @Configuration(proxyBeanMethods = false)
    @EnableRedisIndexedHttpSession
    public static class Printer implements ApplicationListener<AbstractSessionEvent> {
        @Override
        public void onApplicationEvent(AbstractSessionEvent event) {
            Session session = event.getSession();
            String device = session.getAttribute("device");
            System.out.println(event.getClass().getSimpleName() + " " + device);
        }
    }

    static <S extends Session> String logIn(
            FindByIndexNameSessionRepository<S> sessions, String user, String device) {
        S session = sessions.createSession();
        session.setAttribute(FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME, user);
        session.setAttribute("device", user + ":" + device);
        sessions.save(session);
        session.changeSessionId(); // as Spring Security does at a login
        sessions.save(session);
        return session.getId();
    }

    static <S extends Session> void visit(FindByIndexNameSessionRepository<S> sessions, String user) {
        String phone = logIn(sessions, user, "phone"), laptop = logIn(sessions, user, "laptop");
        System.out.println("found " + sessions.findByPrincipalName(user).size());
        sessions.deleteById(phone);
        S idle = sessions.findById(laptop);
        idle.setMaxInactiveInterval(Duration.ofSeconds(1));
        sessions.save(idle);
    }

    public static void main(String[] address) {
        try (var context = new AnnotationConfigApplicationContext()) {
            context.registerBean(
                    LettuceConnectionFactory.class,
                    () -> new LettuceConnectionFactory(address[0], Integer.parseInt(address[1])));
            context.register(Printer.class);
            context.refresh();
            for (var users = new Scanner(System.in); users.hasNextLine(); ) {
                visit(context.getBean(RedisIndexedSessionRepository.class), users.nextLine());
            }
        }
    }
}
