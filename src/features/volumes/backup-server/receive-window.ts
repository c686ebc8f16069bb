/**
 * Keeps an upload from causing packet loss in the mesh. Debian's wireguard-go receives all traffic through one UDP
 * buffer of about 90 packets. TCP fills that buffer, and the kernel then also drops the DNS queries of apps. A small
 * TCP receive window limits the packets in flight on any link and under any load, which a rate limit cannot do.
 */
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { BoundSocket, type Server } from 'node:net'
import { networkInterfaces } from 'node:os'
import { startProgram } from '../../../host/base/start-program.ts'

/** The TCP receive buffer size. It is small enough that two concurrent backups fit into wireguard-go's UDP buffer. */
const BUFFER_BYTES = 24 * 1024
/** Node cannot set SO_RCVBUF on a TCP socket. Perl can, and is an essential package of Debian. */
const SET_BUFFER_SCRIPT = `open my $s, "+<&=3" or die; setsockopt $s, SOL_SOCKET, SO_RCVBUF, ${BUFFER_BYTES} or die`

const PERL_TIMEOUT_MS = 30_000

/**
 * Listens on a random port of `host`, with a small receive window if `host` is on a wireguard-go interface. The window
 * keeps its default size if Perl is missing or fails.
 */
export async function listenWithSmallWindow(server: Server, host: string): Promise<void> {
  const isUserspace = Object.entries(networkInterfaces()).some(
    ([name, addresses]) =>
      addresses?.some(({ address }) => address === host) && existsSync(`/var/run/wireguard/${name}.sock`),
  )

  using socket = isUserspace ? new BoundSocket({ host }) : null
  if (socket !== null) {
    const perl = startProgram('perl', ['-MSocket', '-e', SET_BUFFER_SCRIPT], {
      stdio: ['ignore', 'ignore', 'ignore', socket.fd()],
      signal: AbortSignal.timeout(PERL_TIMEOUT_MS),
    })
    await perl.ended
  }

  await once(server.listen(socket ?? { host, port: 0 }), 'listening')
}
