// One node as a process, with the shim that controls its disk, its clock and its network.

package main

import (
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
)

// The offsets of the fields of `struct control` in shim/shim.c.
const controlClock, controlFlush, controlLies, controlHolds, controlBlocked = 0, 8, 16, 24, 32

type node struct {
	name     string
	port     int // The port for clients. The ports for peers, health checks, HTTP and the relay follow it.
	control  *os.File
	running  atomic.Pointer[process]
	mayEnd   atomic.Bool
	isMember atomic.Bool
}

type process struct {
	*os.Process
	ended chan struct{}
}

// starts is held while a node starts.
var starts sync.Mutex

func (n *node) configure(expect int, seeds []*node) {
	os.WriteFile(in(n.name+".toml"), fmt.Appendf(nil, `name = '%[1]s'
dir = '%[2]s'
client.listen = '127.0.0.1:%[3]d'
peer = { listen = '127.0.0.1:%[4]d', advertise = '127.0.0.1:%[9]d' }
http.listen = '127.0.0.1:%[5]d'
web = { listen = '127.0.0.1:%[6]d', plain = true }
cluster = { expect = %[7]d, seeds = [%[8]s] }
tls = { ca = 'ca.pem', certificate = '%[1]s.pem', key = '%[1]s.key' }
security.admin_password_file = 'admin.password'
log = { segment_bytes = '4MiB', retain_bytes = '4MiB', snapshot_bytes = '4MiB' }
node.poll = '0ms'
`, n.name, in(n.name+".data"), n.port, n.port+1, n.port+2, n.port+3, expect,
		addresses(seeds, advertisedOffset()), n.port+advertisedOffset()), 0o600)
}

func (n *node) start() {
	os.RemoveAll(in(n.name + ".undo"))
	os.Mkdir(in(n.name+".undo"), 0o700)
	log, _ := os.OpenFile(in(n.name+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	defer log.Close()
	fmt.Fprintf(log, "--- started at %.1f s\n", now().Seconds())
	command := exec.Command(program, "run", "--config", n.name+".toml")
	command.Dir, command.Stdout, command.Stderr = folder, log, log
	command.Env = append(os.Environ(), "LD_PRELOAD="+shim, "SHIM_CONTROL="+n.control.Name(),
		"SHIM_DATA="+in(n.name+".data"), "SHIM_UNDO="+in(n.name+".undo"))
	n.mayEnd.Store(false)
	started := &process{ended: make(chan struct{})}
	starts.Lock()
	err := command.Start()
	if err == nil {
		started.Process = command.Process
		n.running.Store(started)
	}
	starts.Unlock()
	if err != nil {
		cannot("%v", err)
	}
	go func() {
		err := command.Wait()
		isExpected := n.mayEnd.Load()
		close(started.ended)
		if !isExpected {
			wrong("%s ended by itself at %.0f s: %v", n.name, now().Seconds(), err)
		}
	}()
}

func (n *node) isReady() bool { return send(n.port+2, "GET", "/ready", "").status == 200 }

func (n *node) signal(signal syscall.Signal) {
	if running := n.running.Load(); running != nil {
		running.Signal(signal)
	}
}

func (n *node) kill() {
	n.mayEnd.Store(true)
	n.signal(syscall.SIGKILL)
}

// awaitEnd waits for a killed node, and returns whether it had been started.
func (n *node) awaitEnd() bool {
	running := n.running.Swap(nil)
	if running != nil {
		<-running.ended
	}
	return running != nil
}

// set changes a field of the shim's control file.
func (n *node) set(field, value int64) {
	n.control.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(value)), field)
}

// block drops what n sends to a peer.
func (n *node) block(peer *node) {
	n.control.WriteAt([]byte{1}, int64(controlBlocked+peer.port+advertisedOffset()))
}

func (n *node) unblock() { n.control.WriteAt(make([]byte, 65536), controlBlocked) }
