/**
 * Two machines of one disk and one cloud-config, on two switches without a way out. Only the LAN has DHCP. Every card's
 * frames are captured.
 *
 *     LAN ── named: static 192.0.2.3 ─┬─ bond of two cards, VLAN 7 ─┬─ bare switch ── stranger: no entry matches
 *                                     └─ a card without an entry ───┘
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { until } from '../machines/until.ts'
import { type Lan, startLan } from './lan.ts'
import { QemuMachine } from './qemu.ts'
import { startSwitch } from './switch.ts'

const SSH_PORT = 22
/** The LAN's DHCP server gives out 192.0.2.1 first. */
export const DOORS = { stranger: 1, named: 3 } as const
const PATIENCE_MS = 1_800_000

const cloudConfig = (token: string, key: string): string => `#cloud-config
muster:
  token: ${token}
  distribution: {kind: none}
users:
  - {name: anna, groups: [admin], passwd: sesame, ssh_authorized_keys: ["${key}"]}
ssh_authorized_keys: ["${key}"]
hostname: shop
timezone: Europe/Berlin
ntp: {servers: [192.0.2.123]}
write_files:
  - {path: /etc/greeting, content: grüezi, permissions: 0640}
bootcmd:
  - echo boot >>/srv/commands
runcmd:
  - [sh, -c, "echo run >>/srv/commands"]
network:
  version: 2
  ethernets:
    lan:
      match: {macaddress: 52:54:00:00:00:03}
      set-name: lan0
      addresses: [192.0.2.3/24]
      routes: [{to: default, via: 192.0.2.254}]
      nameservers: {addresses: [192.0.2.253]}
    left: {match: {macaddress: 52:54:00:00:01:01}}
    right: {match: {macaddress: 52:54:00:00:01:02}}
    absent: {match: {macaddress: 52:54:00:00:09:01}}
  bonds:
    bond1: {interfaces: [left, right], parameters: {mode: active-backup, mii-monitor-interval: 100, primary: left}}
    bond9: {interfaces: [absent], addresses: [203.0.113.9/24]}
  vlans:
    till1: {id: 7, link: bond1, addresses: [198.51.100.1/24]}
    till9: {id: 7, link: bond9, addresses: [198.51.100.9/24]}
  wifis:
    radio:
      match: {macaddress: 02:00:00:00:00:00}
      access-points: {Shop: {password: correct horse}}
      addresses: [172.16.0.1/24]
`

export interface CloudConfigSite extends AsyncDisposable {
  readonly named: QemuMachine
  readonly stranger: QemuMachine
  readonly lan: Lan
  readonly token: string
  /** Runs a script there, and returns its output. */
  ssh(door: number, script: string, user?: string): Promise<string>
  /** Until the script succeeds, which includes the login. */
  waitFor(door: number, script: string): Promise<string>
  /** What the machines have sent and received on their cables, as tcpdump prints it. */
  captured(filter: string): Promise<string>
}

/** @param root a system that is built already; null builds one */
export async function makeSite(
  directory: string,
  [program, ...first]: readonly [string, ...string[]],
  root: string | null,
): Promise<CloudConfigSite> {
  const at = (name: string): string => join(directory, name)
  const env = { MUSTER_CONTEXTS: at('contexts.yaml') }
  const muster = async (...args: string[]) =>
    (await execa(program, [...first, ...args], { env })).stdout.trim()
  await execa('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-C', 'anna', '-f', at('key')])
  const token = await muster('token', 'new', '--expect', '3', '--network', 'shop-12')
  writeFileSync(at('shop.yaml'), cloudConfig(token, readFileSync(at('key.pub'), 'utf8').trim()), {
    mode: 0o600,
  })
  await muster(
    'image',
    ...(root === null ? ['build'] : ['make', root]),
    at('shop.yaml'),
    '-o',
    at('disk.img'),
  )

  const lan = await startLan(DOORS.named, null, SSH_PORT)
  const bare = await startSwitch()
  const capture = (id: string) => [
    '-object',
    `filter-dump,id=dump-${id},netdev=${id},file=${at(`${id}.pcap`)}`,
  ]
  const card = (id: string, address: string) => [
    ...['-netdev', `socket,id=${id},connect=127.0.0.1:${bare.port}`],
    ...['-device', `virtio-net-pci,netdev=${id},mac=52:54:00:00:${address}`],
    ...capture(id),
  ]
  const machine = (devices: readonly string[]) =>
    QemuMachine.on(directory, at('disk.img'), { memoryMiB: 1_024, diskGiB: 20, hasScreen: true, devices })
  const named = await machine([
    ...[...lan.card(DOORS.named), ...capture('lan')],
    ...[...card('left', '01:01'), ...card('right', '01:02'), ...card('spare', '01:03')],
  ])
  const stranger = await machine(card('only', '02:01'))

  const ssh = async (door: number, script: string, user = 'anna'): Promise<string> => {
    const options = ['BatchMode=yes', 'StrictHostKeyChecking=accept-new', `UserKnownHostsFile=${at('known')}`]
    const port = lan.doors[door - 1]?.split(':')[1] ?? ''
    const how = ['-F', 'none', '-i', at('key'), '-p', port, ...options.flatMap((each) => ['-o', each])]
    return (await execa('ssh', [...how, '-o', 'ConnectTimeout=120', `${user}@127.0.0.1`, script])).stdout
  }
  return {
    named,
    stranger,
    lan,
    token,
    ssh,
    async waitFor(door, script) {
      const patience = {
        timeoutMs: PATIENCE_MS,
        everyMs: 10_000,
        describe: () => named.console.slice(-3_000),
      }
      return (await until(script, async () => ({ said: await ssh(door, script) }), patience)).said
    },
    async captured(filter) {
      const files = readdirSync(directory).filter((name) => name.endsWith('.pcap'))
      // The last frame of a running capture may be cut.
      const read = (name: string) =>
        execa('tcpdump', ['-enr', '-', filter], { inputFile: at(name), reject: false })
      return (await Promise.all(files.map(read)))
        .map(({ stdout }) => stdout)
        .join('\n')
        .trim()
    },
    async [Symbol.asyncDispose]() {
      for (const each of [named, stranger, lan, bare]) await each[Symbol.asyncDispose]()
    },
  }
}
