/** Fakes of OSTree, rpm-ostree and bootc, based on the documentation that their engines cite. */

import { BootcTool } from '../../../../src/host/os/engines/bootc.ts'
import { OstreeTool } from '../../../../src/host/os/engines/ostree.ts'
import { GREENBOOT, RpmOstreeTool } from '../../../../src/host/os/engines/rpm-ostree.ts'
import type { SlotTool } from '../../../../src/host/os/engines/tool.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { Version } from '../slot-engine.ts'
import { by, FakeOs, failedWith, isActive, named, type ToolFake } from './fake.ts'

/** The base class of the three fakes. Each tool keeps a list of deployments, and boots the first by default. */
abstract class Deployments extends FakeOs {
  protected order = [named('v1')]
  protected booted = named('v1')
  protected staged: string | null = null
  /** Whether greenboot is installed, which boots the previous deployment after a failed boot. */
  protected hasGreenboot = true

  protected versionOf(checksum: string): string {
    return Buffer.from(checksum.replace(/(00)+$/, ''), 'hex').toString()
  }

  protected start(): string {
    if (this.staged !== null) this.order = [this.staged, this.booted]
    this.staged = null
    const [first = '', second = ''] = this.order
    if (this.versionOf(first) !== 'dies' || !this.hasGreenboot) {
      this.booted = first
      return this.versionOf(first)
    }
    this.order = [second, first]
    this.booted = second
    return this.versionOf(second)
  }

  protected shown(): string[] {
    return this.staged === null
      ? this.order
      : [this.staged, ...this.order.filter((each) => each !== this.staged)]
  }

  /** Finds the commit for an image reference, or for an OCI layout that muster unpacked from a file. */
  protected commitOf(ref: string): string {
    const digest = /\/os-([0-9a-f]{16})$/.exec(ref)?.[1]
    return named(
      digest === undefined ? (ref.split(':').at(-1) ?? '') : this.versionOf(digest).slice('image '.length),
    )
  }

  protected swap(): string {
    this.staged = null
    this.order = [...this.order.slice(1, 2), ...this.order.slice(0, 1)]
    return ''
  }
}

export class OstreeFake extends Deployments {
  protected override hasGreenboot = false
  /** Overrides the head of every branch. If null, the head is derived from the branch name. */
  moved: string | null = null
  readonly programs: Readonly<Record<string, ToolFake>> = {
    ostree: ([subcommand, ...args]) => {
      if (subcommand === 'pull') return ''
      if (subcommand === 'rev-parse') {
        const wanted = args.at(-1) ?? ''
        return `${/^[0-9a-f]{64}$/.test(wanted) ? wanted : named(this.moved ?? wanted.split(':')[1] ?? '')}\n`
      }
      if (args[0] === 'status') {
        const lines = this.order.map(
          (each, i) =>
            `${each === this.booted ? '*' : ' '} debian ${each}.${i}${i > 0 ? ' (rollback)' : ''}\n    Version: ${this.versionOf(each)}\n    origin refspec: debian:stable\n`,
        )
        return lines.join('')
      }
      if (args[0] !== 'deploy') return failedWith(`unknown ${args.join(' ')}`)
      const commit = args.at(-1) ?? ''
      this.order = args.includes('--not-as-default') ? [this.booted, commit] : [commit, this.booted]
      this.order = [...new Set(this.order)]
      return ''
    },
  }

  target(version: Version): StageTarget {
    return by(`debian:${version}`, version)
  }

  protected tool(shell: Shell): SlotTool {
    return new OstreeTool(shell)
  }
}

export class RpmOstreeFake extends Deployments {
  readonly #command: readonly [string, ...string[]]
  readonly programs: Readonly<Record<string, ToolFake>>

  constructor(command: readonly [string, ...string[]] = ['rpm-ostree']) {
    super()
    this.#command = command
    this.files.set(GREENBOOT, '')
    this.programs = {
      'rpm-ostree': (args) => this.#run(args),
      [command[0]]: (args) => this.#run(args.slice(command.length - 1)),
    }
  }

  #run([subcommand, ...args]: readonly string[]): string | ReturnType<ToolFake> {
    // On Fedora CoreOS, Zincati is the update driver. Atomic Host predates update drivers.
    const hasDriver = this.#command.length === 1
    const ref = args.at(-1) ?? ''
    if (subcommand === 'deploy' || subcommand === 'rebase') {
      const isBypassing = args.includes('--bypass-driver')
      if (args.includes('--help')) return hasDriver ? '  --bypass-driver  Force a deploy\n' : 'Usage:\n'
      if (!hasDriver && isBypassing) return failedWith('error: Unknown option --bypass-driver')
      if (hasDriver && !isBypassing) {
        return failedWith('error: Updates and deployments are driven by Zincati (zincati.service)')
      }
    }
    if (args.includes('--download-only')) return ''
    switch (subcommand) {
      case 'status':
        return JSON.stringify({
          deployments: this.shown().map((checksum) => ({
            checksum,
            version: this.versionOf(checksum),
            booted: checksum === this.booted,
            staged: checksum === this.staged,
            origin: 'fedora:stable',
          })),
          transaction: null,
        })
      case 'rebase':
      case 'deploy':
        this.staged = /^[0-9a-f]{64}$/.test(ref) ? ref : this.commitOf(ref)
        return ''
      case 'cleanup':
        this.staged = null
        return ''
      case 'rollback':
        return this.swap()
      default:
        return failedWith('unknown')
    }
  }

  target(version: Version): StageTarget {
    return by(version === 'v3' ? 'v3' : `ostree-unverified-registry:quay.io/os:${version}`, version)
  }

  protected tool(shell: Shell): Promise<SlotTool> {
    return RpmOstreeTool.start(shell, this.#command)
  }
}

export class BootcFake extends Deployments {
  readonly #by: 'ostree' | 'composefs'
  /** Whether bootc-fetch-apply-updates.timer is active, as it is in bootc's own images. */
  rebootsAutomatically = false
  /** The image that was downloaded by `bootc upgrade --download-only`. */
  fetched: string | null = null

  constructor(by: 'ostree' | 'composefs' = 'ostree') {
    super()
    this.#by = by
    this.files.set(GREENBOOT, '')
    this.files.set('/proc/1/comm', 'systemd\n')
    if (by === 'ostree') this.files.set('/run/ostree-booted', '')
  }

  readonly programs: Readonly<Record<string, ToolFake>> = {
    ostree: (args) => {
      if (this.#by !== 'ostree') return failedWith('error: loading sysroot: no such file')
      if (args.join(' ') !== 'admin undeploy 0') return failedWith('unknown')
      // `undeploy 0` removes the first deployment, whether that is a staged image or a queued rollback.
      if (this.staged !== null) this.staged = null
      else if (this.#isQueued) [this.order, this.#isQueued] = [[this.booted], false]
      else return failedWith('error: Cannot undeploy currently booted deployment 0')
      return ''
    },
    systemctl: isActive(() => (this.rebootsAutomatically ? ['bootc-fetch-apply-updates.timer'] : [])),
    rm: (args) => {
      if (args.at(-1) === '/run/composefs/staged-deployment') this.staged = null
      return ''
    },
    bootc: ([subcommand, ...args]) => {
      if (subcommand === 'switch') {
        this.fetched = null
        this.staged = this.commitOf(args.at(-1) ?? '')
        return ''
      }
      if (subcommand === 'rollback') {
        this.#isQueued = !this.#isQueued
        this.staged = null
        return ''
      }
      const entry = (checksum: string | undefined) =>
        checksum === undefined
          ? null
          : {
              image: {
                image: { image: 'quay.io/os', transport: 'registry' },
                imageDigest: `sha256:${checksum}`,
                version: this.versionOf(checksum),
              },
              incompatible: false,
              pinned: false,
              downloadOnly: checksum === this.fetched,
            }
      return JSON.stringify({
        status: {
          staged: entry(this.staged ?? this.fetched ?? undefined),
          booted: entry(this.booted),
          rollback: entry(this.order.find((each) => each !== this.booted)),
          rollbackQueued: this.#isQueued,
        },
      })
    },
  }
  #isQueued = false

  protected override start(): string {
    if (this.#isQueued) this.order = [this.order.find((each) => each !== this.booted) ?? '', this.booted]
    this.#isQueued = false
    return super.start()
  }

  target(version: Version): StageTarget {
    return by(`quay.io/os:${version}`, version)
  }

  protected tool(shell: Shell): Promise<SlotTool> {
    return BootcTool.start(shell)
  }
}
