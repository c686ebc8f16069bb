/**
 * Keeps an upload from causing packet loss in the mesh. Debian's wireguard-go receives all traffic through one UDP
 * buffer of about 90 packets. TCP fills that buffer, and the kernel then also drops the DNS queries of apps. A small
 * TCP receive window limits the packets in flight on any link and under any load, which a rate limit cannot do.
 */
import { existsSync } from 'node:fs'
import type { Server } from 'node:net'
import { networkInterfaces } from 'node:os'
import { execa } from 'execa'

/** The TCP receive buffer size. It is small enough that two concurrent backups fit into wireguard-go's UDP buffer. */
const BUFFER_BYTES = 24 * 1024
/** Node cannot set SO_RCVBUF on a TCP socket. Perl can, and is an essential package of Debian. */
const SET_BUFFER = `open my $s, "+<&=3" or die; setsockopt $s, SOL_SOCKET, SO_RCVBUF, ${BUFFER_BYTES} or die`

/**
 * Limits a server's TCP receive window. Does nothing unless `host` is on a wireguard-go interface
 * and Perl is installed.
 */
export async function limitReceiveWindow(server: Server, host: string): Promise<void> {
  const isUserspace = Object.entries(networkInterfaces()).some(
    ([name, all]) =>
      all?.some(({ address }) => address === host) && existsSync(`/var/run/wireguard/${name}.sock`),
  )
  if (!isUserspace) return
  const { fd } = Reflect.get(server, '_handle')
  await execa('perl', ['-MSocket', '-e', SET_BUFFER], {
    stdio: ['ignore', 'ignore', 'ignore', fd],
    reject: false,
  })
}
