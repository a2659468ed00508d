// For scripts/other-clients: Client ADDRESS KEY [CERTIFICATE] prints "ok CHECK" or "FAILED CHECK: why" for each check.
// Messages are written as text, and described by the file that the property `descriptors` names: nothing is generated.

import com.google.protobuf.*;
import io.grpc.*;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.*;
import java.io.*;
import java.util.*;
import java.util.concurrent.*;

public class Client {
    static final CallOptions PLAIN = CallOptions.DEFAULT, GZIP = PLAIN.withCompression("gzip");
    static final String LARGE = "0123456789abcdef".repeat(1 << 16);
    static final Map<String, Descriptors.MethodDescriptor> methods = new HashMap<>();
    static Channel channel;
    static String key;

    static MethodDescriptor<Message, Message> method(String name) {
        var method = methods.get(name);
        return MethodDescriptor.newBuilder(
                        ProtoUtils.<Message>marshaller(DynamicMessage.getDefaultInstance(method.getInputType())),
                        ProtoUtils.<Message>marshaller(DynamicMessage.getDefaultInstance(method.getOutputType())))
                .setType(method.isClientStreaming() ? MethodDescriptor.MethodType.BIDI_STREAMING : MethodDescriptor.MethodType.UNARY)
                .setFullMethodName(method.getService().getFullName() + "/" + name)
                .build();
    }

    static Message request(String name, String text) throws Exception {
        var request = DynamicMessage.newBuilder(methods.get(name).getInputType());
        TextFormat.merge(text, request);
        return request.build();
    }

    static Message call(String name, String text, CallOptions options) throws Exception {
        return ClientCalls.blockingUnaryCall(channel, method(name), options, request(name, text));
    }

    static boolean says(Message answer, String text) {
        return TextFormat.printer().printToString(answer).contains(text);
    }

    static String value(String value) {
        return " value: \"" + value + "\"";
    }

    static boolean put(String value, CallOptions options) throws Exception {
        return says(call("Put", key + value(value), options), "revision:");
    }

    static boolean holds(String value, CallOptions options) throws Exception {
        return says(call("Range", key, options), value(value));
    }

    static BlockingClientCall<Message, Message> watching(CallOptions options) throws Exception {
        var stream = ClientCalls.blockingBidiStreamingCall(channel, method("Watch"), options);
        stream.write(request("Watch", "create_request {" + key + "}"));
        if (!says(stream.read(), "created: true")) throw new IOException("not created");
        return stream;
    }

    static boolean watch(CallOptions options) throws Exception {
        var stream = watching(options);
        for (var value : List.of("a", LARGE, "b")) {
            if (!put(value, PLAIN) || !says(stream.read(), value(value))) return false;
        }
        stream.cancel("done", null);
        return true;
    }

    static boolean txn() throws Exception {
        var text = "compare { target: VALUE %s value: 'old' } success { request_put { %1$s value: 'new' } }".formatted(key);
        Callable<Boolean> succeeds = () -> says(call("Txn", text, PLAIN), "succeeded: true");
        return put("old", PLAIN) && succeeds.call() && !succeeds.call() && holds("new", PLAIN);
    }

    static boolean keepAlive() throws Exception {
        var lease = call("LeaseGrant", "TTL: 60", PLAIN);
        var id = lease.getField(lease.getDescriptorForType().findFieldByName("ID"));
        var stream = ClientCalls.blockingBidiStreamingCall(channel, method("LeaseKeepAlive"), PLAIN);
        for (int i = 0; i < 3; i++) {
            stream.write(request("LeaseKeepAlive", "ID: " + id));
            if (!says(stream.read(), "TTL: 60")) return false;
        }
        stream.halfClose();
        return stream.read() == null;
    }

    static boolean fails(Callable<?> call, String status) throws Exception {
        try {
            call.call();
            return false;
        } catch (StatusException | StatusRuntimeException error) {
            if (!error.getMessage().startsWith(status)) throw error;
            return true;
        }
    }

    static void check(String name, Callable<Boolean> check) {
        try {
            System.out.println(check.call() ? "ok " + name : "FAILED " + name + ": a wrong answer");
        } catch (Exception error) {
            System.out.println("FAILED " + name + ": " + error);
        }
    }

    public static void main(String[] arguments) throws Exception {
        var set = DescriptorProtos.FileDescriptorSet.parseFrom(new FileInputStream(System.getProperty("descriptors")));
        var files = new HashMap<String, Descriptors.FileDescriptor>();
        for (var proto : set.getFileList()) {
            var imports = proto.getDependencyList().stream().map(files::get).toArray(Descriptors.FileDescriptor[]::new);
            var file = Descriptors.FileDescriptor.buildFrom(proto, imports);
            files.put(file.getName(), file);
            file.getServices().forEach(service -> service.getMethods().forEach(it -> methods.put(it.getName(), it)));
        }
        var trust = arguments.length > 2
                ? TlsChannelCredentials.newBuilder().trustManager(new File(arguments[2])).build()
                : InsecureChannelCredentials.create();
        channel = Grpc.newChannelBuilder(arguments[0], trust).build();
        key = "key: '" + arguments[1] + "'";

        check("put", () -> put("v", PLAIN));
        check("get", () -> holds("v", PLAIN));
        check("1MiB", () -> put(LARGE, PLAIN) && holds(LARGE, PLAIN));
        check("txn", Client::txn);
        check("watch", () -> watch(PLAIN));
        check("keep-alive", Client::keepAlive);
        check("status", () -> fails(() -> call("Put", key + " lease: 1", PLAIN), "NOT_FOUND: etcdserver: requested lease not found"));
        Callable<?> waits = () -> watching(PLAIN.withDeadlineAfter(300, TimeUnit.MILLISECONDS)).read();
        check("deadline", () -> fails(waits, "DEADLINE_EXCEEDED") && put("v", PLAIN));
        check("gzip", () -> put(LARGE, GZIP) && holds(LARGE, GZIP) && watch(GZIP));
    }
}
