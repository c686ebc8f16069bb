/** Fakes of OSTree, rpm-ostree and bootc, based on the documentation that their engines cite. */

import { BootcTool } from '../../../../src/host/os/engines/bootc.ts'
import { OstreeTool } from '../../../../src/host/os/engines/ostree.ts'
import { GREENBOOT_PATH, RpmOstreeTool } from '../../../../src/host/os/engines/rpm-ostree.ts'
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

const BRANCH = 'fedora:stable'

export class RpmOstreeFake extends Deployments {
  /** Whether the versions are container images, or commits of the branch that the machine follows. */
  source: 'image' | 'branch'
  /** The branch or container image of each deployment. */
  readonly #origins = new Map([[named('v1'), BRANCH]])
  #isConnected = true
  readonly #command: readonly [string, ...string[]]
  readonly programs: Readonly<Record<string, ToolFake>>

  constructor(command: readonly [string, ...string[]] = ['rpm-ostree']) {
    super()
    this.#command = command
    this.source = command.length === 1 ? 'image' : 'branch'
    this.files.set(GREENBOOT_PATH, '')
    this.programs = {
      'rpm-ostree': (args) => this.#run(args),
      [command[0]]: (args) => this.#run(args.slice(command.length - 1)),
    }
  }

  #run([subcommand, ...args]: readonly string[]): string | ReturnType<ToolFake> {
    // On Fedora CoreOS, Zincati is the update driver. Atomic Host predates update drivers.
    const hasDriver = this.#command.length === 1
    if (subcommand === 'deploy' || subcommand === 'rebase') {
      const isBypassing = args.includes('--bypass-driver')
      if (args.includes('--help')) return hasDriver ? '  --bypass-driver  Force a deploy\n' : 'Usage:\n'
      if (!hasDriver && isBypassing) return failedWith('error: Unknown option --bypass-driver')
      if (hasDriver && !isBypassing) {
        return failedWith('error: Updates and deployments are driven by Zincati (zincati.service)')
      }
    }
    switch (subcommand) {
      case 'status':
        return JSON.stringify({
          deployments: [...(this.staged === null ? [] : [this.staged]), ...this.order].map((checksum, i) => ({
            checksum,
            version: this.versionOf(checksum),
            booted: checksum === this.booted && (i > 0 || this.staged === null),
            staged: i === 0 && this.staged !== null,
            [this.#isImage(checksum) ? 'container-image-reference' : 'origin']: this.#origins.get(checksum),
          })),
          transaction: null,
        })
      case 'rebase':
      case 'deploy':
        return this.#deploy(subcommand, args)
      case 'kargs':
        this.staged = this.booted
        return ''
      case 'cleanup':
        this.staged = null
        return ''
      case 'rollback':
        return this.staged === null
          ? this.swap()
          : failedWith('error: Staged deployment (remove with cleanup -p)')
      default:
        return failedWith('unknown')
    }
  }

  #deploy(subcommand: 'deploy' | 'rebase', args: readonly string[]): ReturnType<ToolFake> {
    const words = args.filter((word) => !word.startsWith('--'))
    const [first = ''] = this.shown()
    const oldOrigin = this.#origins.get(first) ?? ''
    const origin = subcommand === 'rebase' ? (words[0] ?? '') : oldOrigin
    if (subcommand === 'rebase' && origin === oldOrigin)
      return failedWith('error: Old and new refs are equal')
    if (subcommand === 'deploy' && this.#isImage(first)) return failedWith('error: invalid reference format')
    if (!this.#isConnected) return failedWith('error: Could not connect to server')
    if (args.includes('--download-only')) return ''

    const wanted = words.at(-1) ?? ''
    const commit = /^[0-9a-f]{64}$/.test(wanted) ? wanted : this.commitOf(wanted)
    if (subcommand === 'deploy' && commit === first) return 'No change.\n'
    this.staged = commit
    this.#origins.set(commit, origin)
    return ''
  }

  #isImage(checksum: string): boolean {
    return this.#origins.get(checksum)?.startsWith('ostree-') === true
  }

  async disconnect(): Promise<StageTarget> {
    this.#isConnected = false
    return this.target('v2')
  }

  target(version: Version): StageTarget {
    if (this.source === 'branch') return { ...by(BRANCH, version), digest: named(version) }
    return by(`ostree-unverified-registry:quay.io/os:${version}`, version)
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
    this.files.set(GREENBOOT_PATH, '')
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
