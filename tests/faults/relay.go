// Relays that delay the datagrams between the nodes.

package main

import (
	"net"
	"slices"
	"time"
)

// A link drops datagrams while it holds so many.
const heldMax = 1 << 14

type parcel struct {
	due      time.Duration
	datagram []byte
}

func hasRelays() bool { return *roundTrip > 0 }

// advertisedOffset is the distance from a node's first port to the port at which its peers reach it.
func advertisedOffset() int {
	if hasRelays() {
		return 4
	}
	return 1
}

func loopback(port int) *net.UDPAddr { return &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port} }

// startRelays listens at each node's advertised port. A datagram leaves through the advertised port of its sender, so
// the answer passes a relay too.
func startRelays() {
	sockets := map[*node]*net.UDPConn{}
	for _, n := range nodes {
		socket, err := net.ListenUDP("udp4", loopback(n.port+advertisedOffset()))
		if err != nil {
			cannot("%v", err)
		}
		socket.SetReadBuffer(4 << 20)
		sockets[n] = socket
	}
	for _, to := range nodes {
		links := map[int]chan<- parcel{}
		for _, from := range nodes {
			held := make(chan parcel, heldMax)
			links[from.port+1] = held
			go deliver(held, sockets[from], loopback(to.port+1))
		}
		go receive(sockets[to], to, links)
	}
}

// receive puts the datagrams for one node on their links, which are indexed by the port of the sender.
func receive(socket *net.UDPConn, to *node, links map[int]chan<- parcel) {
	buffer := make([]byte, 1<<16)
	for {
		size, sender, err := socket.ReadFromUDP(buffer)
		if err != nil {
			cannot("the relay of %s has failed: %v", to.name, err)
		}
		due := now() + *roundTrip/2
		if late := lateLink.Load(); late != nil && late.to == to && late.from.port+1 == sender.Port {
			due += lateness()
		}
		select {
		case links[sender.Port] <- parcel{due, slices.Clone(buffer[:size])}:
		default:
		}
	}
}

// deliver keeps the order of a link's datagrams, also when its delay changes.
func deliver(held <-chan parcel, socket *net.UDPConn, to *net.UDPAddr) {
	for it := range held {
		time.Sleep(it.due - now())
		socket.WriteToUDP(it.datagram, to)
	}
}
