// For scripts/other-clients: client.js ADDRESS KEY [CERTIFICATE] prints "ok CHECK" or "FAILED CHECK: why" for each check.
const assert = require("node:assert/strict");
const { randomBytes } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const { loadSync } = require("@grpc/proto-loader");

const [address, name, certificate] = process.argv.slice(2);
const [key, small, large] = [Buffer.from(name), Buffer.from("v"), randomBytes(1 << 20)];
const files = ["etcd/kv.proto", "etcd/watch.proto", "etcd/lease.proto"];
const pb = grpc.loadPackageDefinition(loadSync(files, { includeDirs: [`${__dirname}/../../proto`], longs: String })).etcdserverpb;
const trust = certificate ? grpc.credentials.createSsl(readFileSync(certificate)) : grpc.credentials.createInsecure();
const gzip = { "grpc.default_compression_algorithm": grpc.compressionAlgorithms.gzip };

const stub = (service, options) => new pb[service](address, trust, { "grpc.ssl_target_name_override": "localhost", ...options });
const call = (client, method, request) => promisify(client[method]).call(client, request);
const kv = stub("KV");
const put = async (value, client = kv) => assert.ok((await call(client, "Put", { key, value })).header.revision > 1);
const holds = async (value, client = kv) => assert.ok(value.equals((await call(client, "Range", { key })).kvs[0].value));

async function watch(options) {
  const stream = stub("Watch", options).Watch();
  const answers = stream[Symbol.asyncIterator]();
  stream.write({ createRequest: { key } });
  assert.ok((await answers.next()).value.created);
  for (const value of [small, large, small]) {
    await put(value);
    assert.ok(value.equals((await answers.next()).value.events[0].kv.value));
  }
  stream.cancel();
  await assert.rejects(answers.next(), { code: grpc.status.CANCELLED });
}

const checks = {
  put: () => put(small),
  get: () => holds(small),
  "1MiB": () => put(large).then(() => holds(large)),
  async txn() {
    const value = Buffer.from("new");
    const request = { compare: [{ key, target: "VALUE", value: small }], success: [{ requestPut: { key, value } }] };
    await put(small);
    assert.ok((await call(kv, "Txn", request)).succeeded && !(await call(kv, "Txn", request)).succeeded);
    await holds(value);
  },
  watch,
  async "keep-alive"() {
    const { ID } = await call(stub("Lease"), "LeaseGrant", { TTL: 60 });
    const stream = stub("Lease").LeaseKeepAlive();
    for (let i = 0; i < 3; i++) stream.write({ ID });
    assert.deepEqual((await stream.end().toArray()).map((answer) => answer.TTL), ["60", "60", "60"]);
  },
  async status() {
    const refusal = { code: grpc.status.NOT_FOUND, details: "etcdserver: requested lease not found" };
    await assert.rejects(call(kv, "Put", { key, lease: 1 }), refusal);
  },
  async deadline() {
    const stream = stub("Watch").Watch({ deadline: Date.now() + 300 });
    stream.write({ createRequest: { key } });
    await assert.rejects(stream.toArray(), { code: grpc.status.DEADLINE_EXCEEDED });
    await put(small);
  },
  async gzip() {
    const [value, client] = [Buffer.alloc(100_000, "z"), stub("KV", gzip)];
    await put(value, client);
    await holds(value, client);
    await watch(gzip);
  },
};

(async () => {
  for (const [name, check] of Object.entries(checks)) {
    console.log(await check().then(() => `ok ${name}`, (error) => `FAILED ${name}: ${error}`));
  }
  process.exit();
})();
