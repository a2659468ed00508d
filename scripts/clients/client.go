// For scripts/other-clients: client ADDRESS KEY [CERTIFICATE] prints "ok CHECK" or "FAILED CHECK: why" for each check.
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"
)

func must[T any](value T, err error) T {
	expect(err == nil, err)
	return value
}

func expect(holds bool, otherwise any) {
	if !holds {
		panic(fmt.Sprint(otherwise))
	}
}

func check(name string, run func()) {
	defer func() {
		if why := recover(); why != nil {
			fmt.Printf("FAILED %s: %v\n", name, why)
		}
	}()
	run()
	fmt.Println("ok", name)
}

func main() {
	ctx, key, small, large := context.Background(), []byte(os.Args[2]), []byte("v"), make([]byte, 1<<20)
	must(rand.Read(large))
	trust := insecure.NewCredentials()
	if len(os.Args) > 3 {
		trust = must(credentials.NewClientTLSFromFile(os.Args[3], ""))
	}
	channel := must(grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(trust)))
	kv, leases := pb.NewKVClient(channel), pb.NewLeaseClient(channel)

	put := func(value []byte, options ...grpc.CallOption) {
		expect(must(kv.Put(ctx, &pb.PutRequest{Key: key, Value: value}, options...)).Header.Revision > 1, "no revision")
	}
	holds := func(value []byte, options ...grpc.CallOption) {
		expect(bytes.Equal(must(kv.Range(ctx, &pb.RangeRequest{Key: key}, options...)).Kvs[0].Value, value), "another value")
	}
	watching := func(ctx context.Context, options ...grpc.CallOption) pb.Watch_WatchClient {
		stream := must(pb.NewWatchClient(channel).Watch(ctx, options...))
		create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}
		must(0, stream.Send(&pb.WatchRequest{RequestUnion: create}))
		expect(must(stream.Recv()).Created, "not created")
		return stream
	}
	watch := func(options ...grpc.CallOption) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream := watching(ctx, options...)
		for _, value := range [][]byte{small, large, small} {
			put(value)
			expect(bytes.Equal(must(stream.Recv()).Events[0].Kv.Value, value), "another event")
		}
	}

	check("put", func() { put(small) })
	check("get", func() { holds(small) })
	check("1MiB", func() { put(large); holds(large) })
	check("txn", func() {
		put(small)
		then := &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: []byte("new")}}
		request := &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: key, Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: small}}},
			Success: []*pb.RequestOp{{Request: then}},
		}
		expect(must(kv.Txn(ctx, request)).Succeeded && !must(kv.Txn(ctx, request)).Succeeded, "the other branch")
		holds([]byte("new"))
	})
	check("watch", func() { watch() })
	check("keep-alive", func() {
		id, stream := must(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60})).ID, must(leases.LeaseKeepAlive(ctx))
		for range 3 {
			must(0, stream.Send(&pb.LeaseKeepAliveRequest{ID: id}))
			expect(must(stream.Recv()).TTL == 60, "another time to live")
		}
		must(0, stream.CloseSend())
		_, err := stream.Recv()
		expect(err == io.EOF, err)
	})
	check("status", func() {
		_, err := kv.Put(ctx, &pb.PutRequest{Key: key, Lease: 1})
		expect(status.Code(err) == codes.NotFound && status.Convert(err).Message() == "etcdserver: requested lease not found", err)
	})
	check("deadline", func() {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := watching(ctx).Recv()
		expect(status.Code(err) == codes.DeadlineExceeded, err)
		put(small)
	})
	check("gzip", func() {
		value, packed := bytes.Repeat([]byte("z"), 100_000), grpc.UseCompressor(gzip.Name)
		put(value, packed)
		holds(value, packed)
		watch(packed)
	})
}
