/**
 * A machine with the real RAUC service on a private D-Bus, two file-based slots and a minimal boot loader. A reboot
 * starts a new service with the booted slot.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, truncateSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout } from 'node:timers/promises'
import { execa } from 'execa'
import { RaucTool } from '../../../src/host/os/engines/rauc.ts'
import { ToolEngine } from '../../../src/host/os/engines/tool-engine.ts'
import { systemShell } from '../../../src/host/os/shell.ts'
import type { SlotEngine, StageTarget } from '../../../src/host/os/slot-engine.ts'
import { named } from '../../host/os/engines/fake.ts'
import type { TestMachine, Version } from '../../host/os/slot-engine.ts'

const SLOT_BYTES = 1024 * 1024
/** The timeout for starting the RAUC service, which needs less than a second on an idle machine. */
const START_MS = 30_000

/** Creates a signing key, a certificate and the signed RAUC bundles that all test machines share. */
export function makeBundles(directory: string): void {
  const at = (name: string): string => join(directory, name)
  const key = ['-newkey', 'rsa:2048', '-nodes', '-keyout', at('key.pem'), '-out', at('cert.pem')]
  execFileSync('openssl', ['req', '-x509', ...key, '-subj', '/CN=muster test', '-days', '30'], {
    stdio: 'pipe',
  })
  for (const version of ['v2', 'v3', 'dies']) {
    const content = at(version)
    mkdirSync(content)
    writeFileSync(join(content, 'rootfs.img'), version.padEnd(4_096, '\n'))
    const image = '[image.rootfs]\nfilename=rootfs.img\n'
    writeFileSync(
      join(content, 'manifest.raucm'),
      `[update]\ncompatible=test\nversion=${version}\n\n${image}`,
    )
    const signing = ['--cert', at('cert.pem'), '--key', at('key.pem')]
    execFileSync('rauc', [...signing, 'bundle', content, at(`${version}.raucb`)], { stdio: 'pipe' })
  }
}

/** A custom boot loader backend, as described in RAUC's docs/integration.rst. */
const BACKEND = `#!/bin/sh
cd "$(dirname "$0")" || exit 1
case $1 in
get-primary) cat primary ;;
set-primary) echo "$2" >primary && echo good >"state.$2" ;;
get-state) cat "state.$2" ;;
set-state) echo "$3" >"state.$2" ;;
*) exit 1 ;;
esac
`

export class RaucMachine implements TestMachine {
  readonly #bundles: string
  readonly #directory = mkdtempSync(join(tmpdir(), 'muster-rauc-'))
  #bus: ChildProcess | null = null
  #service: ChildProcess | null = null
  #env: Record<string, string | undefined> = {}
  #booted: 'A' | 'B' = 'A'
  #boots = 1

  private constructor(bundles: string) {
    this.#bundles = bundles
  }

  static async start(bundles: string): Promise<RaucMachine> {
    const machine = new RaucMachine(bundles)
    machine.#install()
    await machine.#startBus()
    await machine.#startService()
    return machine
  }

  async engine(): Promise<SlotEngine> {
    const shell = systemShell({ env: this.#env, markerDirectory: this.#at('notes'), root: this.#directory })
    const bootId = async (): Promise<string> => `boot-${this.#boots}`
    const tool = await RaucTool.start(shell, [], 'system.conf')
    return new ToolEngine({ tool, path: this.#at('slots.json'), bootId })
  }

  target(version: Version): StageTarget {
    const path = join(this.#bundles, `${version}.raucb`)
    return { digest: named(version), version, path, size: readFileSync(path).length, ref: null }
  }

  async boot(): Promise<string> {
    this.#boots += 1
    await end(this.#service)
    const primary = this.#read('primary') === 'B' ? 'B' : 'A'
    const other = primary === 'A' ? 'B' : 'A'
    const isTried = this.#read(`state.${primary}`) !== 'bad'
    const survives = isTried && this.#version(primary) !== 'dies'
    if (!survives) writeFileSync(this.#at(`state.${primary}`), 'bad\n')
    this.#booted = survives ? primary : other
    await this.#startService()
    return this.#version(this.#booted)
  }

  async remove(): Promise<void> {
    await end(this.#service)
    await end(this.#bus)
    await rm(this.#directory, { recursive: true, force: true })
  }

  #install(): void {
    const slot = (number: number, bootname: string): string =>
      `[slot.rootfs.${number}]\ndevice=${this.#at(bootname)}\ntype=raw\nbootname=${bootname}\n`
    for (const name of ['A', 'B']) {
      writeFileSync(this.#at(name), name === 'A' ? 'v1\n' : 'v0\n')
      truncateSync(this.#at(name), SLOT_BYTES)
      writeFileSync(this.#at(`state.${name}`), 'good\n')
    }
    writeFileSync(this.#at('primary'), 'A\n')
    writeFileSync(this.#at('backend'), BACKEND)
    chmodSync(this.#at('backend'), 0o755)
    mkdirSync(this.#at('mnt'))
    const system = [
      '[system]',
      'compatible=test',
      'bootloader=custom',
      `mountprefix=${this.#at('mnt')}`,
      'activate-installed=false',
      `statusfile=${this.#at('status.raucs')}`,
      '[handlers]',
      `bootloader-custom-backend=${this.#at('backend')}`,
      '[keyring]',
      `path=${join(this.#bundles, 'cert.pem')}`,
    ].join('\n')
    writeFileSync(this.#at('system.conf'), `${system}\n${slot(0, 'A')}${slot(1, 'B')}`)
  }

  async #startBus(): Promise<void> {
    const bus = spawn('dbus-daemon', ['--session', '--nofork', '--print-address'], {
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    this.#bus = bus
    const [address] = (await once(createInterface({ input: bus.stdout }), 'line')) as [string]
    this.#env = { ...process.env, DBUS_SESSION_BUS_ADDRESS: address, DBUS_STARTER_BUS_TYPE: 'session' }
  }

  async #startService(): Promise<void> {
    const args = ['--conf', this.#at('system.conf'), 'service', `--override-boot-slot=${this.#booted}`]
    this.#service = spawn('rauc', args, { env: this.#env, stdio: 'ignore' })
    const until = performance.now() + START_MS
    for (;;) {
      const { exitCode } = await execa('rauc', ['status'], { env: this.#env, reject: false })
      if (exitCode === 0) return
      if (performance.now() > until) throw new Error('rauc’s service does not answer')
      await setTimeout(50)
    }
  }

  #at(name: string): string {
    return join(this.#directory, name)
  }

  #read(name: string): string {
    return readFileSync(this.#at(name), 'utf8').trim()
  }

  #version(slot: string): string {
    return /^\w+/.exec(this.#read(slot))?.[0] ?? ''
  }
}

async function end(child: ChildProcess | null): Promise<void> {
  if (child === null || child.exitCode !== null || child.signalCode !== null) return
  const ended = once(child, 'exit')
  child.kill()
  await ended
}
