/** An extra address on a network card, by `ip` and the kernel. */
import { type ChildProcess, spawn } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { execa } from 'execa'
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { ipv4FromNumber, ipv4ToNumber } from '../../../core/base/ipv4.ts'
import { runNetworkTool, toolEnvironment } from '../mesh/network-tools.ts'
import { isVirtualOrTunnel } from '../p2p/addresses/interfaces.ts'

/** Discard protocol (RFC 863). */
const DISCARD = 9

const addressesSchema = z.array(
  z.object({
    ifname: z.string().optional(),
    addr_info: z
      .array(
        z.object({
          local: z.string().optional(),
          prefixlen: z.number().optional(),
          deprecated: z.boolean().optional(),
          dadfailed: z.boolean().optional(),
          dynamic: z.boolean().optional(),
        }),
      )
      .default([]),
  }),
)
const routesSchema = z.array(
  z.object({
    dst: z.string().optional(),
    dev: z.string().optional(),
    gateway: z.string().optional(),
    type: z.string().optional(),
  }),
)
const neighboursSchema = z.array(
  z.object({ dst: z.string(), lladdr: z.string().optional(), state: z.array(z.string()).default([]) }),
)

async function ask<T>(schema: z.ZodType<T>, ...args: string[]): Promise<T | null> {
  const { ok, stdout } = await runNetworkTool('ip', ['-json', ...args])
  // Without a result, some releases print nothing.
  return ok ? schema.parse(stdout.trim() === '' ? [] : JSON.parse(stdout)) : null
}

const asRange = (address: string): string => `${address}/${isIPv6(address) ? 128 : 32}`

export type AddressPlace =
  /** `isSet`: muster has already set it there. */
  | { readonly kind: 'card'; readonly card: string; readonly isSet: boolean }
  | { readonly kind: 'own'; readonly card: string }
  | { readonly kind: 'none' }

export async function placeOf(address: string): Promise<AddressPlace> {
  const held = (await ask(addressesSchema, 'address', 'show', 'to', asRange(address))) ?? []
  for (const { ifname, addr_info } of held) {
    const found = addr_info.find(({ local }) => local === address)
    if (ifname === undefined || found === undefined) continue
    // muster's own has this mark. With IPv6 it also keeps the kernel from choosing it as a source.
    const isShared = found.deprecated === true && found.prefixlen === (isIPv6(address) ? 128 : 32)
    return isShared ? { kind: 'card', card: ifname, isSet: true } : { kind: 'own', card: ifname }
  }
  // `fibmatch`: a default route without a gateway is no network of the address.
  const [route] = (await ask(routesSchema, 'route', 'get', 'fibmatch', address)) ?? []
  const { dst, dev, gateway, type } = route ?? {}
  const isNear = dev !== undefined && dst !== 'default' && gateway === undefined && type === undefined
  return isNear && dev !== 'lo' && !isVirtualOrTunnel(dev)
    ? { kind: 'card', card: dev, isSet: false }
    : { kind: 'none' }
}

/**
 * The kernel removes the address after `seconds`, whatever becomes of muster.
 * @returns the error of `ip`, or null
 */
export async function setAddress(
  address: string,
  card: string,
  seconds: number | 'forever',
): Promise<string | null> {
  // The kernel then tells the neighbours, after duplicate address detection.
  if (isIPv6(address))
    await writeFile(`/proc/sys/net/ipv6/conf/${card}/ndisc_notify`, '1').catch(() => undefined)
  const { ok, stderr } = await runNetworkTool('ip', commandLine(address, card, seconds))
  return ok ? null : stderr.trim()
}

const commandLine = (address: string, card: string, seconds: number | 'forever'): string[] => [
  ...['address', 'replace', asRange(address), 'dev', card],
  ...['valid_lft', String(seconds), 'preferred_lft', '0'],
]

/** `ip` takes a millisecond for a line. */
const LAST_WORDS_MS = 500

/**
 * Renews lifetimes through one lasting `ip`: starting one each second costs more than the rest of an idle
 * daemon.
 */
export class Renewals {
  #ip: ChildProcess | null = null

  renew(address: string, card: string, seconds: number | 'forever'): void {
    this.#ip ??= this.#start()
    this.#ip.stdin?.write(`${commandLine(address, card, seconds).join(' ')}\n`)
  }

  /** Resolves once no written renewal can still take effect. */
  async stop(): Promise<void> {
    const ip = this.#ip
    this.#ip = null
    if (ip === null || ip.exitCode !== null || ip.signalCode !== null) return
    ip.ref()
    const ended = once(ip, 'exit')
    ip.stdin?.end()
    const late = setTimeout(() => ip.kill('SIGKILL'), LAST_WORDS_MS)
    await ended.catch(() => undefined)
    clearTimeout(late)
  }

  /** Ends with the daemon, which closes its input. */
  #start(): ChildProcess {
    const ip = spawn('ip', ['-force', '-batch', '-'], {
      stdio: ['pipe', 'ignore', 'ignore'],
      env: toolEnvironment(),
    })
    const forget = (): void => {
      if (this.#ip === ip) this.#ip = null
    }
    // The caller sets the address again where it is missing.
    ip.once('error', forget).once('exit', forget)
    ip.stdin.on('error', forget)
    ip.unref()
    return ip
  }
}

/** @throws if the card still has it: no other server may take it then */
export async function removeAddress(address: string, card: string): Promise<void> {
  const { ok, stderr } = await runNetworkTool('ip', ['address', 'delete', asRange(address), 'dev', card])
  if (ok) return
  // It expired before, or the card is gone.
  const held = (await ask(addressesSchema, 'address', 'show', 'to', asRange(address), 'dev', card)) ?? []
  if (held.some(({ addr_info }) => addr_info.length > 0)) throw new Error(stderr.trim())
}

/** For two requests: the kernel sends one a second. */
const ANSWER_MS = 1_200
const LOOK_MS = 100

/** The MAC address of whoever has this address now, or null. */
export async function answererOf(address: string, card: string): Promise<string | null> {
  await runNetworkTool('ip', ['neighbour', 'delete', address, 'dev', card])
  await sendFrom(null, address)
  // `ip` takes a second on a very busy machine.
  for (const end = performance.now() + ANSWER_MS; performance.now() < end; ) {
    await sleep(LOOK_MS)
    const [found] = (await ask(neighboursSchema, 'neighbour', 'show', 'to', address, 'dev', card)) ?? []
    if (found?.lladdr !== undefined && !found.state.includes('FAILED')) return found.lladdr
  }
  return null
}

/** The kernel ignores answers during an entry's first second, and then asks again. */
const RIVAL_MS = 2_000

/**
 * IPv6 only: somebody else had the address first, so the kernel does not use it. Only an address without a
 * lifetime stays on the card with this mark. The kernel deletes others.
 */
export async function isRefused(address: string, card: string): Promise<boolean> {
  if (!isIPv6(address)) return false
  await sleep(RIVAL_MS)
  const held = (await ask(addressesSchema, 'address', 'show', 'to', asRange(address), 'dev', card)) ?? []
  return held.some(({ addr_info }) => addr_info.some(({ dadfailed }) => dadfailed === true))
}

/**
 * The MAC address of a machine that has this address as well, or null. With IPv6 none takes an address in
 * use.
 */
export async function rivalOf(address: string, card: string): Promise<string | null> {
  if (isIPv6(address)) return null
  // Packets to an own address never leave this machine. But the kernel probes an entry that somebody wrote,
  // at the MAC address written there: here, broadcast.
  const place = [address, 'dev', card]
  await runNetworkTool('ip', ['neighbour', 'replace', ...place, 'lladdr', EVERYBODY, 'nud', 'probe'])
  await sleep(RIVAL_MS)
  const [found] = (await ask(neighboursSchema, 'neighbour', 'show', 'to', ...place)) ?? []
  await runNetworkTool('ip', ['neighbour', 'delete', ...place])
  return found?.lladdr === undefined || found.lladdr === EVERYBODY ? null : found.lladdr
}

const EVERYBODY = 'ff:ff:ff:ff:ff:ff'

/** Tells the neighbours where the address is now. For IPv6 the kernel does. */
export async function announce(address: string, card: string): Promise<void> {
  if (isIPv6(address) || (await sendGratuitousArp(address, card))) return
  await askInItsName(address, card)
}

const ARPING_MS = 3_000

/**
 * Some routers heed only a request whose sender and target are the same (RFC 5227). That takes a raw socket,
 * which Node does not have. arping refuses an address that the card has lost meanwhile.
 * @returns false on a machine without the arping of iputils or busybox
 */
async function sendGratuitousArp(address: string, card: string): Promise<boolean> {
  const { failed } = await execa('arping', ['-U', '-c', '1', '-I', card, address], {
    env: toolEnvironment(),
    extendEnv: false,
    stdio: 'ignore',
    reject: false,
    timeout: ARPING_MS,
  })
  return !failed
}

/**
 * Sending from the address to an unknown neighbour has the kernel broadcast an ARP request in its name.
 *
 * This machine must send nothing else to that neighbour: otherwise the kernel asks in its own name first, and
 * clients use the former holder until their entries are half a minute old.
 */
async function askInItsName(address: string, card: string): Promise<void> {
  const known = (await ask(neighboursSchema, '-4', 'neighbour', 'show', 'dev', card)) ?? []
  const own = Object.values(networkInterfaces()).flatMap((list = []) => list.map((each) => each.address))
  const used = new Set([...own, ...known.map(({ dst }) => dst)])
  const networks = (networkInterfaces()[card] ?? []).flatMap(({ family, cidr }) =>
    family === 'IPv4' && cidr !== null ? [cidr] : [],
  )
  const quiet = neighboursOf(address, networks).find((each) => !used.has(each))
  if (quiet === undefined) return
  await sendFrom(address, quiet)
  // The kernel keeps such entries for long, and one day no neighbour would be unknown.
  await runNetworkTool('ip', ['neighbour', 'delete', quiet, 'dev', card])
}

const NEIGHBOURS = 64

/**
 * Other addresses of the same network, used or not, the nearest first; never the network's first and last.
 * @param own the card's IPv4 addresses, such as `192.0.2.70/26`
 */
export function neighboursOf(address: string, own: readonly string[]): readonly string[] {
  const ip = ipaddr.IPv4.parse(address)
  const range =
    own.find((cidr) => !cidr.endsWith('/32') && ip.match(ipaddr.IPv4.parseCIDR(cidr))) ?? `${address}/24`
  const at = ipv4ToNumber(address)
  const first = ipv4ToNumber(ipaddr.IPv4.networkAddressFromCIDR(range).toString())
  const last = ipv4ToNumber(ipaddr.IPv4.broadcastAddressFromCIDR(range).toString())
  return Array.from({ length: NEIGHBOURS }, (_, i) => (i % 2 === 0 ? at - 1 - i / 2 : at + (i + 1) / 2))
    .filter((each) => each > first && each < last)
    .map(ipv4FromNumber)
}

/** Only makes the kernel resolve the receiver. */
async function sendFrom(source: string | null, to: string): Promise<void> {
  const socket = createSocket(isIPv6(to) ? 'udp6' : 'udp4')
  socket.on('error', () => undefined)
  try {
    socket.bind(0, source ?? undefined)
    await once(socket, 'listening')
    await new Promise<void>((resolve) => socket.send(new Uint8Array(1), DISCARD, to, () => resolve()))
  } catch {
    // The address went away again meanwhile.
  } finally {
    socket.close()
  }
}

export async function isLeased(card: string): Promise<boolean> {
  const found = (await ask(addressesSchema, '-4', 'address', 'show', 'dev', card)) ?? []
  return found.some(({ addr_info }) =>
    addr_info.some(({ dynamic, deprecated }) => dynamic === true && !deprecated),
  )
}
