// A go-libp2p DHT server, through which lab machines discover each other.
//
//	go-dht /ip4/0.0.0.0/tcp/4001 [MULTIADDR…]
//
// It listens on the first address, connects to the DHT servers at the other addresses, prints its addresses with the
// peer ID, and serves until it is killed.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/libp2p/go-libp2p"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: go-dht LISTEN [MULTIADDR…]")
	}
	if err := serve(context.Background(), os.Args[1], os.Args[2:]); err != nil {
		log.Fatal(err)
	}
}

func serve(ctx context.Context, listen string, others []string) error {
	node, err := libp2p.New(libp2p.ListenAddrStrings(listen))
	if err != nil {
		return err
	}
	// Use server mode, as public IPFS nodes do. Auto mode would wait until a peer confirms that this node is reachable.
	table, err := dht.New(node, dht.Mode(dht.ModeServer))
	if err != nil {
		return err
	}
	for _, other := range others {
		info, err := peer.AddrInfoFromString(other)
		if err != nil {
			return err
		}
		if err := node.Connect(ctx, *info); err != nil {
			return err
		}
	}
	if err := table.Bootstrap(ctx); err != nil {
		return err
	}
	addresses, err := peer.AddrInfoToP2pAddrs(host.InfoFromHost(node))
	if err != nil {
		return err
	}
	for _, address := range addresses {
		fmt.Println(address)
	}
	select {}
}
