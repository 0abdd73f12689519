package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"syscall"
	"time"
)

// Performs operations through the JSON gateway of etcd. A name is the key DIRECTORY/NAME.
func client() {
	milliseconds, _ := strconv.Atoi(os.Getenv("HARNESS_TIMEOUT_MS"))
	http.DefaultClient.Timeout = time.Duration(milliseconds) * time.Millisecond
	say(fields{"type": "ready"})
	var op operation
	for input := json.NewDecoder(os.Stdin); input.Decode(&op) == nil; {
		if result, err := perform(op); err == nil {
			say(fields{"type": "ok", "value": result})
		} else if !op.Writes || errors.Is(err, syscall.ECONNREFUSED) {
			say(fields{"type": "fail", "reason": err.Error()})
		} else {
			say(fields{"type": "info", "reason": err.Error()})
		}
	}
}

func perform(op operation) (result uint, err error) {
	key := fmt.Appendf(nil, "%s/%d", op.Key, op.Value)
	path, request := "range", fields{"key": []byte(op.Key + "/"), "range_end": []byte(op.Key + "0"), "serializable": os.Args[3] == "local"}
	switch op.F {
	case "create":
		path, request = "put", fields{"key": key, "prev_kv": true}
	case "remove":
		path, request = "deleterange", fields{"key": key}
	}
	body, _ := json.Marshal(request)
	response, err := http.Post(os.Args[2]+"/v3/kv/"+path, "application/json", bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	var reply struct {
		Message, Deleted string
		Previous         any `json:"prev_kv"`
		Kvs              []struct{ Key []byte }
	}
	if err := json.NewDecoder(response.Body).Decode(&reply); err != nil || response.StatusCode != 200 {
		return 0, fmt.Errorf("%s %s", response.Status, reply.Message)
	}
	for _, entry := range reply.Kvs {
		result |= 1 << (entry.Key[len(entry.Key)-1] - '0')
	}
	if op.F == "create" && reply.Previous == nil || reply.Deleted == "1" {
		result = 1
	}
	return result, nil
}
