/** Runs dnsmasq to answer PXE requests, either as a proxyDHCP server or as the network's DHCP server. */

import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { ipv4FromNumber, ipv4ToNumber } from '../../core/base/ipv4.ts'
import { streamProgram } from '../../host/base/run-program.ts'
import { explainDenial } from '../../host/base/security-policy.ts'
import { ServeError } from './errors.ts'
import type { BootInterface } from './network-interface.ts'

/** Boot file names by PXE client architecture type. Type 7 is x86-64 (RFC 4578, section 2.1, and its errata). */
export type BootFiles = ReadonlyMap<number, string>

export interface BootEvent {
  /** `asked`: the client sent a PXE request. `offered`: it got a boot file or a lease. `loaded`: it got a TFTP file. */
  readonly kind: 'asked' | 'offered' | 'loaded'
  /** The client's MAC address, or null if only its IP address is known. */
  readonly card: string | null
  readonly address: string | null
  /** For a PXE request, the client's architecture type. For a TFTP download, the file name. */
  readonly detail: string | null
}

export interface Dnsmasq {
  /** Rejects if dnsmasq exits unexpectedly. */
  readonly ended: Promise<never>
  stop(): Promise<void>
}

interface DnsmasqOptions {
  readonly nic: BootInterface
  readonly isDhcp: boolean
  readonly files: BootFiles
  /** An IP address that must not be leased to any machine. */
  readonly reservedAddress: string | null
  /** The file that keeps DHCP leases between runs, if `isDhcp` is set. */
  readonly leases: string
  /** The working directory, whose subdirectory `tftp` is the TFTP root. */
  readonly directory: string
  onBootEvent(event: BootEvent): void
}

export function startDnsmasq({ onBootEvent, ...options }: DnsmasqOptions): Dnsmasq {
  const lastLines: string[] = []
  const child = streamProgram(
    'setpriv',
    ['--pdeathsig', 'KILL', '--', 'dnsmasq', ...dnsmasqArguments(options)],
    {
      // muster parses the log, so disable the translations in Debian's dnsmasq.
      env: { LC_ALL: 'C', LANGUAGE: '' },
      mergesStderr: true,
    },
  )

  const parseLine = createDnsmasqLogParser()
  const lines = createInterface({ input: child.output })
  lines.on('line', (line) => {
    lastLines.push(line)
    if (lastLines.length > 3) lastLines.shift()
    const event = parseLine(line)
    if (event !== null) onBootEvent(event)
  })

  let isStopping = false
  const ended = child.ended.then(() => {
    if (isStopping) return new Promise<never>(() => undefined)
    const output = lastLines.map((line) => line.replace(/^dnsmasq[\w-]*\[\d+\]: /, '')).join('; ')
    throw new ServeError(
      'MUSTER_E_SERVE_HERE',
      `dnsmasq exited: ${explainDenial('dnsmasq', output) || 'it gave no reason'}`,
      'check with `ss -lunp` whether another program uses UDP port 67, 69 or 4011 on this computer',
    )
  })
  // Avoid an unhandled rejection. Callers that await `ended` still get the error.
  ended.catch(() => undefined)

  return {
    ended,
    async stop() {
      isStopping = true
      child.stop()
      await child.ended
    },
  }
}

export function dnsmasqArguments({
  nic: { name, address, netmask },
  isDhcp,
  files,
  reservedAddress,
  leases,
  directory,
}: Omit<DnsmasqOptions, 'onBootEvent'>): string[] {
  const commonArgs = [
    ...['--conf-file=/dev/null', '--keep-in-foreground', '--log-facility=-', '--log-dhcp', '--pid-file='],
    ...['--port=0', `--interface=${name}`, '--except-interface=lo', '--bind-interfaces'],
    ...['--enable-tftp', `--tftp-root=${join(directory, 'tftp')}`],
    `--dhcp-leasefile=${isDhcp ? leases : join(directory, 'leases')}`,
  ]

  if (!isDhcp) {
    return [
      ...commonArgs,
      `--dhcp-range=${address},proxy`,
      ...[...files].map(([clientType, file]) => `--pxe-service=${clientType},muster,${file}`),
    ]
  }

  const [first, last] = chooseDhcpRange(address, netmask)
  return [
    ...commonArgs,
    // Leases are infinite, so that machines keep their addresses after this server stops. When the server runs again,
    // its lease file prevents it from handing out the same addresses. dnsmasq also pings an address before leasing it,
    // but skips that check after six pings in 30 s.
    ...[`--dhcp-range=${first},${last},${netmask},infinite`, '--dhcp-authoritative'],
    ...(reservedAddress === null ? [] : [`--dhcp-host=${UNUSED_MAC},${reservedAddress}`]),
    ...[...files].flatMap(([clientType, file]) => [
      `--dhcp-match=set:kind${clientType},option:client-arch,${clientType}`,
      `--dhcp-boot=tag:kind${clientType},${file}`,
    ]),
  ]
}

/**
 * A MAC address that no real hardware has. Assigning an IP address to it stops dnsmasq from leasing that IP address.
 */
const UNUSED_MAC = '02:00:00:00:00:00'

/** Chooses the DHCP range: the part of the subnet above or below this host's address, whichever is larger. */
export function chooseDhcpRange(address: string, netmask: string): readonly [string, string] {
  const hostAddress = ipv4ToNumber(address)
  const subnetSize = 2 ** 32 - ipv4ToNumber(netmask)
  const networkAddress = hostAddress - (hostAddress % subnetSize)
  const freeBelow = hostAddress - networkAddress - 1
  const freeAbove = networkAddress + subnetSize - 2 - hostAddress

  const isAbove = freeAbove >= freeBelow
  const first = isAbove ? hostAddress + 1 : networkAddress + 1
  const last = isAbove ? hostAddress + freeAbove : hostAddress - 1
  return [ipv4FromNumber(first), ipv4FromNumber(Math.min(last, first + LEASES_MAX - 1))]
}

/** dnsmasq issues at most a thousand leases. */
const LEASES_MAX = 1_000

/** Returns a parser that converts dnsmasq log lines to boot events. */
export function createDnsmasqLogParser(): (line: string) => BootEvent | null {
  /** The PXE architecture type of each client, by DHCP transaction ID. */
  const clientTypes = new Map<string, string>()
  return (line) => {
    const [, transaction = '', clientType = ''] =
      /: (\d+) vendor class: PXEClient:Arch:(\d+)/.exec(line) ?? []
    if (clientType !== '') {
      if (clientTypes.size > 1_000) clientTypes.clear()
      clientTypes.set(transaction, String(Number(clientType)))
      return null
    }

    const requestMatch =
      /: (\d+) (?:PXE|DHCPDISCOVER)\(\S+\) (?:(\d+\.\d+\.\d+\.\d+) )?([\da-f:]{17}) ?(\S*)/.exec(line)
    if (requestMatch !== null) {
      const [, transactionId = '', address = null, mac = null, file = ''] = requestMatch
      const requestedType = clientTypes.get(transactionId) ?? null
      // Ignore ordinary DHCP clients, which are not booting from the network.
      if (requestedType === null && file === '') return null
      return {
        kind: file === '' || file === 'proxy' ? 'asked' : 'offered',
        card: mac,
        address,
        detail: requestedType,
      }
    }

    const [, address = null, mac = null] = /DHCPACK\(\S+\) (\S+) ([\da-f:]{17})/.exec(line) ?? []
    if (mac !== null) return { kind: 'offered', card: mac, address, detail: null }

    const [, fileName = null, clientAddress = null] = /tftp.*: sent .*\/(\S+) to (\S+)$/.exec(line) ?? []
    return fileName === null ? null : { kind: 'loaded', card: null, address: clientAddress, detail: fileName }
  }
}
