/**
 * The read-only root snapshots of MicroOS, of which the default boots (snapper: cmd-list.cc, cmd-rollback.cc). One
 * implementation is a fake, and the other uses the real snapper on a btrfs image file.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { failedWith, type ToolFake } from './fake.ts'

export interface Snapshots {
  readonly snapper: ToolFake
  /** Snapshots the running system as the new default (transactional-update: tukit), and returns its number. */
  add(): number
  /** Boots the default snapshot, and returns its number. */
  boot(): number
  remove(): void
}

export class FakeSnapshots implements Snapshots {
  #count = 1
  #active = 1
  #default = 1

  readonly snapper: ToolFake = (args) => {
    const number = Number(args.at(-1))
    if (args.includes('rollback')) {
      if (number === this.#default) return failedWith('Active snapshot is already default snapshot.\n')
      if (number > this.#count) return failedWith(`Snapshot '${number}' not found.\n`)
      this.#default = number
      return `Ambit is transactional.\nSetting default subvolume to snapshot ${number}.\n`
    }
    const numbers = Array.from({ length: this.#count + 1 }, (_, i) => i)
    return JSON.stringify({
      root: numbers.map((each) => ({
        subvolume: '/',
        number: each,
        default: each === this.#default,
        active: each === this.#active,
        type: 'single',
        'pre-number': null,
        date: each === 0 ? '' : '2026-12-20 10:00:00',
        user: 'root',
        'used-space': null,
        cleanup: '',
        description: each === 0 ? 'current' : '',
        userdata: null,
      })),
    })
  }

  add(): number {
    this.#count += 1
    this.#default = this.#count
    return this.#count
  }

  boot(): number {
    this.#active = this.#default
    return this.#active
  }

  remove(): void {}
}

/** The minimum size of a btrfs file system. */
const BYTES = 128 * 1024 * 1024

/** Uses the real snapper on a btrfs image file. Requires root. */
export class RealSnapshots implements Snapshots {
  readonly #directory = mkdtempSync(join(tmpdir(), 'muster-snapper-'))
  readonly #image = join(this.#directory, 'disk.img')
  readonly #root = join(this.#directory, 'root')
  readonly #snapper: ToolFake

  constructor(snapper: ToolFake) {
    this.#snapper = snapper
    mkdirSync(this.#root)
    writeFileSync(this.#image, '')
    truncateSync(this.#image, BYTES)
    run('mkfs.btrfs', '--quiet', this.#image)
    run('mount', '-o', 'loop', this.#image, this.#root)
    const all = join(this.#root, '.snapshots')
    run('btrfs', 'subvolume', 'create', all)
    mkdirSync(join(all, '1'))
    const first = this.#path(1)
    run('btrfs', 'subvolume', 'create', first)
    for (const each of ['.snapshots', 'etc/snapper/configs', 'etc/default', 'etc/sysconfig', 'var/log'])
      mkdirSync(join(first, each), { recursive: true })
    writeFileSync(join(first, 'etc/snapper/configs/root'), 'SUBVOLUME="/"\nFSTYPE="btrfs"\n')
    // Debian uses the first path, openSUSE the second.
    for (const each of ['default', 'sysconfig'])
      writeFileSync(join(first, 'etc', each, 'snapper'), 'SNAPPER_CONFIGS="root"\n')
    writeFileSync(
      join(all, '1/info.xml'),
      '<?xml version="1.0"?>\n<snapshot><type>single</type><num>1</num><date>2026-12-20 10:00:00</date></snapshot>\n',
    )
    this.#seal(1)
    run('umount', this.#root)
    this.#mount()
  }

  readonly snapper: ToolFake = (args) => this.#snapper(['--no-dbus', '--root', this.#root, ...args])

  add(): number {
    const output = this.snapper(['create', '--read-write', '--print-number'])
    const number = Number(typeof output === 'string' ? output : output.stdout)
    this.#seal(number)
    return number
  }

  boot(): number {
    this.#unmount()
    this.#mount()
    const output = run('btrfs', 'subvolume', 'get-default', this.#root)
    return Number(/\.snapshots\/(\d+)\//.exec(output)?.[1])
  }

  remove(): void {
    this.#unmount()
    rmSync(this.#directory, { recursive: true })
  }

  #mount(): void {
    run('mount', '-o', 'loop', this.#image, this.#root)
    const device = run('findmnt', '--noheadings', '--nofsroot', '--output', 'SOURCE', this.#root).trim()
    run('mount', '-o', 'subvol=.snapshots', device, join(this.#root, '.snapshots'))
  }

  #unmount(): void {
    run('umount', '--recursive', this.#root)
  }

  #seal(number: number): void {
    run('btrfs', 'property', 'set', this.#path(number), 'ro', 'true')
    run('btrfs', 'subvolume', 'set-default', this.#path(number))
  }

  #path(number: number): string {
    return join(this.#root, '.snapshots', String(number), 'snapshot')
  }
}

const run = (program: string, ...args: string[]): string =>
  execFileSync(program, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] })
