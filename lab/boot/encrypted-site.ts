/** QEMU machines with encrypted disks, on an isolated LAN in a network namespace. The router runs DHCP and Tang. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { stringify } from 'yaml'
import { until } from '../machines/until.ts'
import { BUNDLED, SOURCES } from './built-disk.ts'
import { type Hardware, QemuMachine } from './qemu.ts'
import { RemoteOperator } from './remote-operator.ts'
import { addSerialShell, SerialShell } from './serial-shell.ts'

export const TANG = 'http://tang.shop.test:9090'
const LONG_WAIT = { timeoutMs: 1_800_000, everyMs: 3_000 }
const NAMES = ['a', 'b', 'c']
const LAN = `ip link set lo up; ip link add lan type bridge mcast_snooping 0; ip address add 192.0.2.1/24 dev lan; ip link set lan up
for name in ${NAMES.join(' ')}; do ip tuntap add cable-$name mode tap; ip link set cable-$name master lan up; done
echo ready; exec sleep infinity`

const interfaceOf = (name: string): string => `52:54:00:00:00:0${name}`

export class EncryptedMachine {
  readonly qemu: QemuMachine
  readonly #shell: SerialShell
  #from = 0

  constructor(qemu: QemuMachine, shell: SerialShell) {
    this.qemu = qemu
    this.#shell = shell
  }

  async powerOn(): Promise<void> {
    await this.qemu.cutPower()
    this.#from = this.qemu.console.length
    await this.qemu.powerOn()
  }

  /** Waits for the text to appear after the previous match. */
  async waitForOutput(text: string): Promise<void> {
    const describe = (): string => this.qemu.console.slice(-3_000)
    await until(text, () => this.qemu.console.includes(text, this.#from), {
      ...LONG_WAIT,
      everyMs: 500,
      describe,
    })
    this.#from = this.qemu.console.indexOf(text, this.#from) + text.length
  }

  /** Runs a command as root, even while the disk is locked. */
  run(command: string): Promise<string> {
    return this.#shell.run(command.replaceAll('\n', ' '))
  }

  async until(condition: string): Promise<void> {
    await this.run(`until ${condition}; do sleep 0.5; done`)
  }

  /** Polls a condition that may take many minutes, and shows the end of the journal after a timeout. */
  async eventually(condition: string, timeoutMs: number): Promise<void> {
    const describe = () => this.run('journalctl --lines=60 --no-pager')
    await until(condition, () => this.run(condition), { timeoutMs, everyMs: 15_000, describe })
  }
}

export class EncryptedSite implements AsyncDisposable {
  readonly directory = mkdtempSync('/var/tmp/muster-encrypted-')
  readonly #ending = new AsyncDisposableStack()
  readonly #lan = execa('unshare', ['--net', 'sh', '-ec', LAN], { reject: false })
  readonly #inside = ['--target', String(this.#lan.pid), '--net', '--']
  readonly operator = new RemoteOperator(['nsenter', ...this.#inside, ...BUNDLED], this.directory)
  #settings: string | null = null
  #first = 0
  #stopDhcp = async (): Promise<void> => undefined

  static async start(): Promise<EncryptedSite> {
    const site = new EncryptedSite()
    await new Promise((resolve) => site.#lan.stdout.once('data', resolve))
    await site.renumber()
    addSerialShell(site.path('files'))
    await execa('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', site.path('ssh')])
    return site
  }

  path(name: string): string {
    return join(this.directory, name)
  }

  read(name: string): string {
    return readFileSync(this.path(name), 'utf8').trim()
  }

  /** Masks systemd units in the images to save CPU time. */
  mask(...units: readonly string[]): void {
    const folder = this.path('files/etc/systemd/system')
    mkdirSync(folder, { recursive: true })
    for (const unit of units) symlinkSync('/dev/null', join(folder, unit))
  }

  /** Builds NAME.img. Later images reuse the `muster:` block of the first image, including its token. */
  async build(name: string, machines: number, top: object, muster: object = {}): Promise<void> {
    const builder = new RemoteOperator(SOURCES, this.directory)
    this.#settings ??= await builder.settings(machines, {}, muster)
    const keys = {
      image: { virtual: true, files: 'files' },
      hostname: Object.fromEntries(NAMES.map((each) => [interfaceOf(each), each])),
      users: [{ name: 'anna', ssh_authorized_keys: [this.read('ssh.pub')] }],
      ...top,
    }
    const file = this.path('machines.yaml')
    writeFileSync(file, `#cloud-config\nmuster: ${this.#settings}\n${stringify(keys)}`, { mode: 0o600 })
    const options = ['--output', this.path(`${name}.img`)]
    if ('disk_encryption' in top) options.push('--recovery-key', this.path('recovery-key'))
    await builder.muster('image', 'build', file, ...options, ...(machines === 1 ? ['--one-machine'] : []))
  }

  async install(name: string, image: string, hardware: Partial<Hardware> = {}): Promise<EncryptedMachine> {
    const shell = new SerialShell(this.path(`${name}.shell`))
    const nic = [
      ...['-netdev', `tap,id=lan,ifname=cable-${name},script=no,downscript=no`],
      ...['-device', `virtio-net-pci,netdev=lan,mac=${interfaceOf(name)}`],
    ]
    const qemu = await QemuMachine.on(this.directory, this.path(`${image}.img`), {
      ...{
        memoryMiB: 1_536,
        diskGiB: 16,
        hasBasicCpu: true,
        hasScreen: true,
        rebootsCold: true,
        ...hardware,
      },
      devices: [...nic, ...shell.port],
      networkOf: this.#lan.pid ?? 0,
    })
    return new EncryptedMachine(this.#ending.use(qemu), shell)
  }

  addressOf(name: string): string {
    return `192.0.2.${this.#first + NAMES.indexOf(name)}`
  }

  /** Restarts the DHCP server with a new address for every machine. */
  async renumber(): Promise<void> {
    await this.#stopDhcp()
    this.#first += 10
    this.#stopDhcp = this.#serve(
      ...'dnsmasq --no-daemon --conf-file= --no-resolv --no-hosts --leasefile-ro --dhcp-authoritative'.split(
        ' ',
      ),
      ...['--dhcp-range=192.0.2.0,static', '--local=/test/', '--host-record=tang.shop.test,192.0.2.1'],
      ...NAMES.map((name) => `--dhcp-host=${interfaceOf(name)},${this.addressOf(name)}`),
    )
  }

  /** @returns a function that stops the Tang server */
  startTang(): () => Promise<void> {
    mkdirSync(this.path('tang'), { recursive: true })
    return this.#serve(
      'systemd-socket-activate',
      '--listen=9090',
      '--accept',
      '--inetd',
      '/usr/libexec/tangd',
      this.path('tang'),
    )
  }

  /** Waits until the status is ready, and lists exactly these disk problems for the machine. */
  async untilDiskProblems(name: string, codes: readonly string[]): Promise<void> {
    const isDiskProblem = (code: string): boolean => code.startsWith('disk.') && code.endsWith(`.${name}`)
    await this.operator.until(
      `the problems [${codes}]`,
      ({ self, problems }) =>
        self.stage === 'ready' &&
        problems
          .map(({ code }) => code)
          .filter(isDiskProblem)
          .join() === codes.join(),
    )
  }

  /** Runs a command over SSH, retrying until it connects. Only a machine's first host key is trusted. */
  async ssh(account: string, name: string, command: string, input = ''): Promise<string> {
    const known = [
      `UserKnownHostsFile=${this.path('known')}`,
      `HostKeyAlias=${name}`,
      'StrictHostKeyChecking=accept-new',
    ]
    const ssh = ['ssh', '-F', 'none', '-i', this.path('ssh'), ...known.flatMap((option) => ['-o', option])]
    const words = [...this.#inside, ...ssh, `${account}@${this.addressOf(name)}`, command]
    const answered = async () => {
      const { exitCode, all } = await execa('nsenter', words, { input, all: true, reject: false })
      if (exitCode === 255) throw new Error(all)
      return all
    }
    return await until('SSH', answered, LONG_WAIT)
  }

  #serve(...command: readonly string[]): () => Promise<void> {
    const running = execa('nsenter', [...this.#inside, ...command], { reject: false, stdio: 'ignore' })
    const end = async (): Promise<void> => {
      running.kill('SIGKILL')
      await running
    }
    this.#ending.defer(end)
    return end
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#ending.disposeAsync()
    this.#lan.kill()
    rmSync(this.directory, { recursive: true, force: true })
  }
}
