/**
 * A machine with a comprehensive cloud-config, on two isolated switches. Only the LAN has DHCP. All traffic is
 * captured.
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { until } from '../machines/until.ts'
import { startLan } from './lan.ts'
import { QemuMachine } from './qemu.ts'
import { startSwitch } from './switch.ts'

const SSH_PORT = 22
const TIMEOUT_MS = 1_800_000

/** `lan` is the last octet of the machine's LAN address. The DHCP server assigns 192.0.2.1 first. */
const NICS = {
  /** A static address on the LAN. The second switch has a bond with a VLAN, and an unconfigured interface. */
  named: { lan: 3, bare: ['01:01', '01:02', '01:03'] },
  /** No network entry in the cloud-config matches this interface. */
  unnamed: { lan: 1, bare: [] },
} as const

const cloudConfig = (token: string, key: string): string => `#cloud-config
muster:
  token: ${token}
  distribution: {kind: none}
users:
  - {name: bob, ssh_authorized_keys: ["${key}"]}
  - {name: anna, groups: [admin], passwd: sesame, ssh_authorized_keys: ["${key}"]}
ssh_authorized_keys: ["${key}"]
hostname: shop
timezone: Europe/Berlin
ntp: {servers: [192.0.2.123]}
write_files:
  - {path: /etc/greeting, content: grüezi, permissions: 0640, owner: "anna:anna"}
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
  readonly machine: QemuMachine
  readonly token: string
  /** Cuts the power, and boots the machine with these network interfaces. */
  bootWith(nics: keyof typeof NICS): Promise<void>
  /** Runs a script over SSH, and returns its output. Fails if the machine's host key has changed. */
  ssh(script: string, user?: string): Promise<string>
  /** Retries the script over SSH as root until it succeeds. */
  waitFor(script: string): Promise<string>
  /** Returns tcpdump's output for the traffic of all boots. */
  captured(filter: string): Promise<string>
}

/** @param root a prebuilt root file system, or null to build one */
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

  const lan = await startLan(NICS.named.lan, null, SSH_PORT)
  const bare = await startSwitch()
  const hardware = { memoryMiB: 1_024, diskGiB: 20, hasScreen: true, devices: [] }
  const machine = await QemuMachine.on(directory, at('disk.img'), hardware)
  const capture = (id: string) => [
    '-object',
    `filter-dump,id=dump-${id},netdev=${id},file=${at(`${machine.boots}-${id}.pcap`)}`,
  ]
  const bareInterface = (address: string, index: number) => [
    ...['-netdev', `socket,id=bare${index},connect=127.0.0.1:${bare.port}`],
    ...['-device', `virtio-net-pci,netdev=bare${index},mac=52:54:00:00:${address}`],
    ...capture(`bare${index}`),
  ]

  let lanOctet = 0
  const ssh = async (script: string, user = 'root'): Promise<string> => {
    const options = [
      ...['BatchMode=yes', 'ConnectTimeout=120', 'HostKeyAlias=machine'],
      ...['StrictHostKeyChecking=accept-new', `UserKnownHostsFile=${at('known')}`],
    ]
    const port = lan.forwards[lanOctet - 1]?.split(':')[1] ?? ''
    const how = ['-F', 'none', '-i', at('key'), '-p', port, ...options.flatMap((each) => ['-o', each])]
    return (await execa('ssh', [...how, `${user}@127.0.0.1`, script])).stdout
  }
  return {
    machine,
    token,
    ssh,
    async bootWith(nics) {
      lanOctet = NICS[nics].lan
      await machine.cutPower()
      await machine.powerOn([
        ...lan.nicArguments(lanOctet),
        ...capture('lan'),
        ...NICS[nics].bare.flatMap(bareInterface),
      ])
    },
    async waitFor(script) {
      const describe = () => machine.console.slice(-3_000)
      const waitOptions = { timeoutMs: TIMEOUT_MS, everyMs: 10_000, describe }
      return (await until(script, async () => ({ output: await ssh(script) }), waitOptions)).output
    },
    async captured(filter) {
      const files = readdirSync(directory).filter((name) => name.endsWith('.pcap'))
      // The last frame of a running capture may be truncated.
      const read = (name: string) =>
        execa('tcpdump', ['-enr', '-', filter], { inputFile: at(name), reject: false })
      return (await Promise.all(files.map(read))).flatMap(({ stdout }) => stdout || []).join('\n')
    },
    async [Symbol.asyncDispose]() {
      for (const each of [machine, lan, bare]) await each[Symbol.asyncDispose]()
    },
  }
}
