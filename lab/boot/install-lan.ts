/** A LAN for network boot in its own network namespaces, with a switch, a DHCP server and the operator's laptop. */
import { copyFileSync, mkdtempSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { createSwitch, inNetworkOf, type Switch } from '../machines/switch.ts'
import { type Session, startSession } from './session.ts'

const MAIN = join(import.meta.dirname, '../../src/main.ts')
/** The laptop uses the switch's own interface. */
const NIC = 'br0'
const OVMF = '/usr/share/OVMF'

/** Returns QEMU's arguments for UEFI firmware, and creates its variable store in `directory`. */
export function uefi(directory: string): readonly string[] {
  const variables = join(mkdtempSync(join(directory, 'uefi-')), 'variables.fd')
  copyFileSync(`${OVMF}/OVMF_VARS_4M.fd`, variables)
  const flash = (more: string): readonly string[] => ['-drive', `if=pflash,format=raw,${more}`]
  return [...flash(`readonly=on,file=${OVMF}/OVMF_CODE_4M.fd`), ...flash(`file=${variables}`)]
}

export class InstallLan implements AsyncDisposable {
  readonly #directory: string
  readonly #lan: Switch
  readonly #site: Switch
  readonly #dhcp: { kill(): boolean }

  private constructor(directory: string, lan: Switch, site: Switch, dhcp: { kill(): boolean }) {
    this.#directory = directory
    this.#lan = lan
    this.#site = site
    this.#dhcp = dhcp
  }

  static async of(directory: string, machines: number): Promise<InstallLan> {
    const [lan, site] = [await createSwitch(), await createSwitch()]
    const batch = [`addr add 192.0.2.1/24 dev ${NIC}`, 'link set lo up']
    for (let i = 1; i <= machines; i++)
      batch.push(`tuntap add tap${i} mode tap`, `link set tap${i} master ${NIC} up`)
    await inNetworkOf(lan.pid, ['ip', '-batch', '-'], `${batch.join('\n')}\n`)
    await lan.plug(machines + 1, site.pid, { address: '192.0.2.254', prefix: 24, gateway: null })
    const usual = [
      '--conf-file=/dev/null',
      '--keep-in-foreground',
      '--log-facility=-',
      '--pid-file=',
      '--port=0',
    ]
    const leases = `--dhcp-leasefile=${join(directory, 'leases')}`
    const range = ['--interface=eth0', '--bind-interfaces', '--dhcp-range=192.0.2.50,192.0.2.90', leases]
    const inSite = ['--target', String(site.pid), '--net', '--', 'setpriv', '--pdeathsig', 'KILL', '--']
    const dhcp = execa('nsenter', [...inSite, 'dnsmasq', ...usual, ...range], { reject: false })
    return new InstallLan(directory, lan, site, dhcp)
  }

  /** Returns a machine's MAC address. The Kairos-like test system derives its IP address from the last octet. */
  static interfaceOf(number: number): string {
    return `52:54:00:00:00:${10 + number}`
  }

  /** QEMU's arguments for a machine that boots from the network; `number` starts at 1. */
  machine(number: number, firmware: 'BIOS' | 'UEFI'): readonly string[] {
    if (firmware === 'BIOS') return this.nicArguments(number, 'bootindex=0')
    return [...this.nicArguments(number), ...uefi(this.#directory)]
  }

  /** Returns QEMU's arguments for the network interface only, by default for UEFI. */
  nicArguments(number: number, option = 'romfile='): readonly string[] {
    const lan = ['-netdev', `tap,id=lan,ifname=tap${number},script=no,downscript=no`]
    // OVMF has its own network stack, so the interface needs no boot ROM, and it skips a blank disk by itself.
    // With a bootindex, OVMF would delete all boot entries except QEMU's, including the installer's.
    return [...lan, '-device', `virtio-net-pci,netdev=lan,mac=${InstallLan.interfaceOf(number)},${option}`]
  }

  /** The process whose network namespace machines and laptop share. */
  get pid(): number {
    return this.#lan.pid
  }

  /** Stops the site's DHCP server. */
  stopDhcp(): void {
    this.#dhcp.kill()
  }

  /** Starts `muster image serve` on the laptop without a terminal, and waits until it is ready. */
  serve(image: string, ...more: readonly string[]): Promise<Session> {
    return this.#ready(startImageServer(this.pid, image, '--interface', NIC, ...more))
  }

  /** Runs `muster image serve` on a pseudo-terminal. */
  serveAtTerminal(image: string): Promise<Session> {
    return this.#ready(startSession(serving(this.pid, image, '--interface', NIC), 'terminal'))
  }

  async #ready(session: Session): Promise<Session> {
    await session.until('switch the machines on')
    return session
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.stopDhcp()
    await this.#site.unplugAll()
    await this.#lan.unplugAll()
  }
}

/**
 * Runs `muster image serve`.
 * @param pid a process in the network of the laptop
 */
export const startImageServer = (pid: number, ...args: readonly string[]): Session =>
  startSession(serving(pid, ...args), 'pipe')

/** Keeps the contexts file next to the image, so that the contexts of the user who runs the tests stay unchanged. */
const serving = (pid: number, ...args: readonly string[]): readonly string[] => [
  ...['nsenter', '--target', String(pid), '--net', '--'],
  ...['env', '-u', 'SUDO_USER', `MUSTER_CONTEXTS=${join(dirname(args[0] ?? ''), 'contexts.yaml')}`],
  ...[process.execPath, MAIN, 'image', 'serve', ...args],
]
