// The jetcd case of scripts/dependents. `Coordination URL…` queues waiters for a lock and an election, waits for a line
// of input, and then checks the order in which they succeed. It exits with 1 if a check fails.

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.options.GetOption;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

public class Coordination {
    private static final long TIMEOUT_SECONDS = 30;
    private static final int THREADS = 4;
    private static final int INCREMENTS = 25;
    private static final ByteSequence LOCK = bytes("lock");
    private static final ByteSequence ELECTION = bytes("election");
    private static Client client;

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, StandardCharsets.UTF_8);
    }

    private static <T> T result(Future<T> future) throws Exception {
        return future.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
    }

    private static void expect(Object actual, Object expected, String what) {
        if (!expected.equals(actual)) {
            throw new AssertionError(what + ": expected " + expected + ", found " + actual);
        }
    }

    private static long lease() throws Exception {
        return result(client.getLeaseClient().grant(600)).getID();
    }

    private static void awaitQueueLength(ByteSequence name, long length) throws Exception {
        GetOption prefix = GetOption.builder().isPrefix(true).build();
        while (result(client.getKVClient().get(name, prefix)).getCount() < length) {
            Thread.sleep(20);
        }
    }

    private static BlockingQueue<String> observe() {
        BlockingQueue<String> values = new LinkedBlockingQueue<>();
        client.getElectionClient().observe(ELECTION, new Election.Listener() {
            @Override
            public void onNext(LeaderResponse response) {
                values.add(response.getKv().getValue().toString());
            }

            @Override
            public void onError(Throwable error) {
                values.add(error.toString());
            }

            @Override
            public void onCompleted() {
                values.add("the end of the stream");
            }
        });
        return values;
    }

    private static void waitersSucceedInOrder() throws Exception {
        var locks = client.getLockClient();
        var elections = client.getElectionClient();
        long holder = lease();
        result(locks.lock(LOCK, holder));
        var second = locks.lock(LOCK, lease());
        awaitQueueLength(LOCK, 2);
        var third = locks.lock(LOCK, lease());
        awaitQueueLength(LOCK, 3);
        var leader = result(elections.campaign(ELECTION, lease(), bytes("first"))).getLeader();
        var successor = elections.campaign(ELECTION, lease(), bytes("second"));
        awaitQueueLength(ELECTION, 2);
        BlockingQueue<String> observed = observe();
        expect(observed.poll(TIMEOUT_SECONDS, TimeUnit.SECONDS), "first", "the observed leader");

        System.out.println("waiting for input");
        System.in.read();

        expect(second.isDone() || third.isDone() || successor.isDone(), false, "a waiter has finished early");
        result(client.getLeaseClient().revoke(holder));
        ByteSequence key = result(second).getKey();
        expect(third.isDone(), false, "the third client has overtaken the second");
        result(locks.unlock(key));
        result(locks.unlock(result(third).getKey()));

        result(elections.proclaim(leader, bytes("changed")));
        expect(observed.poll(TIMEOUT_SECONDS, TimeUnit.SECONDS), "changed", "the observed value");
        result(elections.resign(leader));
        result(successor);
        expect(observed.poll(TIMEOUT_SECONDS, TimeUnit.SECONDS), "second", "the observed successor");
        expect(result(elections.leader(ELECTION)).getKv().getValue(), bytes("second"), "the leader");
    }

    private static int read(ByteSequence key) throws Exception {
        return Integer.parseInt(result(client.getKVClient().get(key)).getKvs().get(0).getValue().toString());
    }

    private static void lockExcludesOtherThreads() throws Exception {
        ByteSequence counter = bytes("counter");
        result(client.getKVClient().put(counter, bytes("0")));
        List<Callable<Void>> threads = new ArrayList<>();
        for (int thread = 0; thread < THREADS; thread++) {
            long lease = lease();
            threads.add(() -> {
                for (int turn = 0; turn < INCREMENTS; turn++) {
                    ByteSequence key = result(client.getLockClient().lock(LOCK, lease)).getKey();
                    result(client.getKVClient().put(counter, bytes(String.valueOf(read(counter) + 1))));
                    result(client.getLockClient().unlock(key));
                }
                return null;
            });
        }
        for (Future<Void> thread : Executors.newFixedThreadPool(THREADS).invokeAll(threads)) {
            thread.get();
        }
        expect(read(counter), THREADS * INCREMENTS, "the counter");
    }

    public static void main(String[] urls) {
        client = Client.builder().endpoints(urls).build();
        try {
            waitersSucceedInOrder();
            lockExcludesOtherThreads();
            System.exit(0);
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
