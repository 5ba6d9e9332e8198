import io.fabric8.kubernetes.api.model.*;
import io.fabric8.kubernetes.client.*;
import io.fabric8.kubernetes.client.dsl.*;
import io.fabric8.kubernetes.client.dsl.base.*;
import io.fabric8.kubernetes.client.extended.leaderelection.*;
import io.fabric8.kubernetes.client.extended.leaderelection.resourcelock.LeaseLock;
import io.fabric8.kubernetes.client.informers.ResourceEventHandler;
import java.io.*;
import java.net.*;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.BiConsumer;
import java.util.stream.*;

/** The steps that clients.py expects, with the fabric8 client. */
public class Steps {
    static final KubernetesClient client = new KubernetesClientBuilder().editOrNewConfig()
        .withConnectionTimeout(120_000).withRequestTimeout(120_000).endConfig().build();

    record Output(String out, String err, int code) {}

    public static void main(String[] arguments) {
        try (client) {
            var version = client.getKubernetesVersion();
            report("version", version.getMajor() + "." + version.getMinor());
            objects();
            concurrentWatches();
            pod();
            leaderElection();
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    static void report(String name, Object value) {
        System.out.println("RESULT " + name + "=" + value);
    }

    static Object errorCode(Runnable request) {
        try {
            request.run();
            return "no error";
        } catch (KubernetesClientException error) {
            return error.getCode();
        }
    }

    static <T> Watcher<T> watcher(BiConsumer<Watcher.Action, T> onEvent) {
        return new Watcher<>() {
            public void eventReceived(Action action, T object) { onEvent.accept(action, object); }
            public void onClose(WatcherException error) { System.out.println("ERROR " + error); }
        };
    }

    static ConfigMap configMap(String name, Map<String, String> labels) {
        return new ConfigMapBuilder().withNewMetadata().withName(name).withLabels(labels).endMetadata().build();
    }

    static String names(ConfigMapList page) {
        return page.getItems().stream().map(item -> item.getMetadata().getName()).collect(Collectors.joining(","));
    }

    static void objects() throws Exception {
        var labels = Map.of("test", "steps");
        var selected = client.configMaps().withLabels(labels);
        var seen = new CopyOnWriteArrayList<String>();
        var deleted = new CountDownLatch(1);
        var informer = selected.inform(new ResourceEventHandler<ConfigMap>() {
            public void onAdd(ConfigMap object) { seen.add("add " + object.getMetadata().getName()); }
            public void onUpdate(ConfigMap old, ConfigMap object) { seen.add("update " + old.getMetadata().getName()); }
            public void onDelete(ConfigMap object, boolean missed) {
                seen.add("delete " + object.getMetadata().getName());
                deleted.countDown();
            }
        });

        var created = Stream.of("a", "b", "c").map(name -> client.resource(configMap(name, labels)).create()).toList();
        var first = selected.list(new ListOptionsBuilder().withLimit(2L).build());
        var next = new ListOptionsBuilder().withLimit(2L).withContinue(first.getMetadata().getContinue()).build();
        report("pages", names(first) + "|" + names(selected.list(next)));

        var patched = client.configMaps().withName("a");
        patched.edit(object -> new ConfigMapBuilder(object).addToData("json", "1").build());
        patched.patch(PatchContext.of(PatchType.JSON_MERGE), "{\"data\": {\"merge\": \"2\"}}");
        patched.patch(PatchContext.of(PatchType.STRATEGIC_MERGE), "{\"data\": {\"strategic\": \"3\"}}");
        var applied = new ConfigMapBuilder(configMap("a", labels)).addToData("applied", "4").build();
        var data = new TreeMap<>(client.resource(applied).serverSideApply().getData());
        report("patched", data.entrySet().stream().map(Object::toString).collect(Collectors.joining(",")));

        report("stale update", errorCode(() -> client.resource(created.get(0)).update()));
        client.configMaps().withName("b").delete();
        report("missing", errorCode(() -> client.resource(created.get(1)).update()));
        report("forbidden", errorCode(() -> client.nodes().list()));
        deleted.await();
        report("informer", String.join(",", seen));
        informer.close();
    }

    static void concurrentWatches() throws Exception {
        var notified = new CountDownLatch(40);
        var signal = client.configMaps().withName("signal");
        var watches = Stream.generate(() -> signal.watch(watcher((action, object) -> notified.countDown())))
            .limit(notified.getCount()).toList();
        client.resource(configMap("signal", Map.of())).create();
        notified.await();
        report("concurrent watches", watches.size());
        watches.forEach(Watch::close);
    }

    static Output exec(PodResource pod, String script) throws Exception {
        var out = new ByteArrayOutputStream();
        var err = new ByteArrayOutputStream();
        try (var process = pod.writingOutput(out).writingError(err).exec("sh", "-c", script)) {
            int code = process.exitCode().get();
            return new Output(out.toString(), err.toString(), code);
        }
    }

    static BufferedReader lines(InputStream stream) {
        return new BufferedReader(new InputStreamReader(stream));
    }

    static void pod() throws Exception {
        var pod = client.pods().withName("target");
        var firstAction = new CompletableFuture<Watcher.Action>();
        var script = "httpd -h /www; echo started; until [ -e /tmp/finish ]; do sleep 0.2; done; echo finished";
        try (var watch = pod.watch(watcher((action, object) -> firstAction.complete(action)))) {
            client.resource(new PodBuilder().withNewMetadata().withName("target").endMetadata()
                .withNewSpec().withRestartPolicy("Never")
                .addNewContainer().withName("web").withImage("hanse.local/web:1").withCommand("sh", "-c", script)
                .endContainer().endSpec().build()).create();
            report("watch", firstAction.get() + "," + pod.waitUntilReady(5, TimeUnit.MINUTES).getStatus().getPhase());
        }

        var followed = lines(pod.watchLog().getOutput());
        var firstLine = followed.readLine();
        report("log", pod.getLog().strip());

        var output = exec(pod, "printf out; printf err >&2; exit 3");
        report("exec", "stdout=" + output.out() + " stderr=" + output.err() + " code=" + output.code());
        try (var process = pod.redirectingInput().redirectingOutput().exec("sh", "-c", "head -n 1 | tr a-z A-Z")) {
            process.getInput().write("hello\n".getBytes());
            process.getInput().flush();
            report("exec with input", lines(process.getOutput()).readLine());
        }
        report("large output", exec(pod, "seq 200000").out().length());

        var content = new byte[200_000];
        new Random(1).nextBytes(content);
        var file = pod.file("/tmp/copied");
        var isUploaded = file.upload(new ByteArrayInputStream(content));
        report("copied", isUploaded && Arrays.equals(file.read().readAllBytes(), content) ? content.length : "differs");

        var loopback = InetAddress.getLoopbackAddress();
        try (var forward = pod.portForward(80, loopback, 0);
                var socket = new Socket(loopback, forward.getLocalPort())) {
            socket.getOutputStream().write("GET / HTTP/1.0\r\n\r\n".getBytes());
            var response = lines(socket.getInputStream()).lines();
            report("port-forward", response.filter(line -> line.startsWith("hello")).findFirst().orElseThrow());
        }

        exec(pod, "(sleep 1; touch /tmp/finish) >/dev/null 2>&1 &");
        report("followed log", firstLine + "," + followed.lines().collect(Collectors.joining(",")));
    }

    static void leaderElection() throws Exception {
        var elected = new CountDownLatch(1);
        var election = client.leaderElector().withConfig(new LeaderElectionConfigBuilder()
            .withName("steps").withLock(new LeaseLock(client.getNamespace(), "steps", "client"))
            .withLeaseDuration(Duration.ofMinutes(2)).withRenewDeadline(Duration.ofMinutes(1))
            .withRetryPeriod(Duration.ofSeconds(2))
            .withLeaderCallbacks(new LeaderCallbacks(elected::countDown, () -> {}, leader -> {})).build())
            .build().start();
        elected.await();
        report("leader", client.leases().withName("steps").get().getSpec().getHolderIdentity());
        election.cancel(true);
    }
}
