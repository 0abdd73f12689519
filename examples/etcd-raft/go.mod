module kv

go 1.27

require (
	go.etcd.io/bbolt v1.5.1
	go.etcd.io/raft/v3 v3.7.0
	google.golang.org/protobuf v1.36.12
)

require golang.org/x/sys v0.51.0 // indirect
