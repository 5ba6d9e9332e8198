// The steps that clients.py expects, with @kubernetes/client-node.
import { once } from "node:events";
import process from "node:process";
import { PassThrough } from "node:stream";
import { text } from "node:stream/consumers";
import * as k8s from "@kubernetes/client-node";

const config = new k8s.KubeConfig();
config.loadFromCluster();
const { namespace } = config.getContextObject(config.getCurrentContext());
const core = config.makeApiClient(k8s.CoreV1Api);
const path = (resource) => `/api/v1/namespaces/${namespace}/${resource}`;
const report = (name, value) => console.log(`RESULT ${name}=${value}`);
const errorCode = (request) => request.then(() => "no error", (error) => error.code);

/** Start a watch. `ended` resolves when `isLast` accepts an event. */
async function watch(resource, query, isLast) {
  const { promise, resolve, reject } = Promise.withResolvers();
  const onEvent = (type, object) => isLast(type, object) && resolve();
  const controller = await new k8s.Watch(config).watch(path(resource), query, onEvent, reject);
  return { ended: promise.then(() => controller.abort()) };
}

async function objects() {
  const labelSelector = "test=steps";
  const list = (options) => core.listNamespacedConfigMap({ namespace, labelSelector, ...options });
  const informer = k8s.makeInformer(config, path("configmaps"), list, labelSelector);
  const seen = [];
  const deleted = Promise.withResolvers();
  for (const verb of ["add", "update", "delete"]) {
    informer.on(verb, (object) => seen.push(`${verb} ${object.metadata.name}`));
  }
  informer.on("delete", deleted.resolve);
  informer.on("error", deleted.reject);
  await informer.start();

  const created = [];
  for (const name of ["a", "b", "c"]) {
    const body = { metadata: { name, labels: { test: "steps" } } };
    created.push(await core.createNamespacedConfigMap({ namespace, body }));
  }
  const first = await list({ limit: 2 });
  const second = await list({ limit: 2, _continue: first.metadata._continue });
  report("pages", [first, second].map((page) => page.items.map((item) => item.metadata.name)).join("|"));

  const name = "a";
  const patch = (type, body) =>
    core.patchNamespacedConfigMap(
      { namespace, name, body, fieldManager: "steps" },
      k8s.setHeaderOptions("Content-Type", type),
    );
  await patch(k8s.PatchStrategy.JsonPatch, [{ op: "add", path: "/data", value: { json: "1" } }]);
  await patch(k8s.PatchStrategy.MergePatch, { data: { merge: "2" } });
  await patch(k8s.PatchStrategy.StrategicMergePatch, { data: { strategic: "3" } });
  // This API finds the resource through discovery.
  const { data } = await k8s.KubernetesObjectApi.makeApiClient(config).patch(
    { apiVersion: "v1", kind: "ConfigMap", metadata: { namespace, name }, data: { applied: "4" } },
    undefined,
    undefined,
    "steps",
    true,
    k8s.PatchStrategy.ServerSideApply,
  );
  report("patched", Object.entries(data).map((entry) => entry.join("=")).sort());

  report("stale update", await errorCode(core.replaceNamespacedConfigMap({ namespace, name, body: created[0] })));
  await core.deleteNamespacedConfigMap({ namespace, name: "b" });
  report("missing", await errorCode(core.readNamespacedConfigMap({ namespace, name: "b" })));
  report("forbidden", await errorCode(core.listNode()));
  await deleted.promise;
  report("informer", seen);
  informer.off("error", deleted.reject);
  await informer.stop();
}

async function concurrentWatches() {
  const query = { fieldSelector: "metadata.name=signal" };
  const watches = await Promise.all(Array.from({ length: 40 }, () => watch("configmaps", query, () => true)));
  await core.createNamespacedConfigMap({ namespace, body: { metadata: { name: "signal" } } });
  report("concurrent watches", (await Promise.all(watches.map(({ ended }) => ended))).length);
}

async function exec(script, input) {
  const [stdout, stderr] = [new PassThrough(), new PassThrough()];
  const stdin = input ? new PassThrough() : null;
  const outputs = Promise.all([text(stdout), text(stderr)]);
  const status = Promise.withResolvers();
  const command = ["sh", "-c", script];
  await new k8s.Exec(config).exec(namespace, "target", "web", command, stdout, stderr, stdin, false, status.resolve);
  stdin?.end(input);
  const code = (await status.promise).details?.causes[0].message ?? "0";
  const [out, err] = await outputs;
  return { out, err, code };
}

async function portForward() {
  const [request, response] = [new PassThrough(), new PassThrough()];
  const socket = await new k8s.PortForward(config).portForward(namespace, "target", [80], response, null, request);
  request.write("GET / HTTP/1.0\r\n\r\n");
  await once(socket, "close");
  report("port-forward", (await text(response.end())).match(/hello from .*/));
}

async function pod() {
  const name = "target";
  const types = [];
  const running = await watch("pods", { fieldSelector: `metadata.name=${name}` }, (type, object) => {
    types.push(type);
    return object.status.phase === "Running";
  });
  const script = "httpd -h /www; echo started; until [ -e /tmp/finish ]; do sleep 0.2; done; echo finished";
  const containers = [{ name: "web", image: "hanse.local/web:1", command: ["sh", "-c", script] }];
  const body = { metadata: { name }, spec: { restartPolicy: "Never", containers } };
  await core.createNamespacedPod({ namespace, body });
  await running.ended;
  report("watch", [types[0], (await core.readNamespacedPodStatus({ namespace, name })).status.phase]);

  const followed = new PassThrough();
  await new k8s.Log(config).log(namespace, name, "web", followed, { follow: true });
  await once(followed, "readable");
  report("log", (await core.readNamespacedPodLog({ namespace, name })).trim());

  const { out, err, code } = await exec("printf out; printf err >&2; exit 3");
  report("exec", `stdout=${out} stderr=${err} code=${code}`);
  report("exec with input", (await exec("tr a-z A-Z", "hello")).out);
  report("large output", (await exec("seq 200000")).out.length);
  await portForward();
  await exec("(sleep 1; touch /tmp/finish) >/dev/null 2>&1 &");
  report("followed log", (await text(followed)).trim().split("\n"));
}

const { major, minor } = await config.makeApiClient(k8s.VersionApi).getCode();
report("version", `${major}.${minor}`);
await objects();
await concurrentWatches();
await pod();
process.exit(0);
