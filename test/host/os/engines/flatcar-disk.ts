/**
 * The disk of a fresh Flatcar machine, with /usr in one partition and the other partition empty. Every change of the
 * boot partition uses cgpt: GRUB's `gptprio.next` equals `cgpt next` (seismograph: cgpt_*.c).
 */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { failedWith, type ToolFake } from './fake.ts'

export interface Disk {
  /** The path of the block device. */
  readonly device: string
  readonly cgpt: ToolFake
  remove(): void
}

export const PARTITIONS = [
  { number: 3, label: 'USR-A', uuid: '7130c94a-213a-4e5a-8e26-6cce9662f132' },
  { number: 4, label: 'USR-B', uuid: 'e03dd35c-7c2d-4a47-b3fe-27f15780a57c' },
] as const

interface Partition {
  readonly number: number
  readonly label: string
  readonly uuid: string
  priority: number
  tries: number
  successful: number
}

export const partitionOn = ({ device }: Pick<Disk, 'device'>, number: number): string =>
  `${device}${/\d$/.test(device) ? 'p' : ''}${number}`

export class FakeDisk implements Disk {
  readonly device: string
  readonly #partitions = PARTITIONS.map(
    (each, i): Partition => ({ ...each, priority: 1 - i, tries: 0, successful: 1 - i }),
  )

  constructor(device = '/dev/sda') {
    this.device = device
  }

  readonly cgpt: ToolFake = ([subcommand = '', ...args]) => {
    const option = (short: string) => ({ type: 'string', short }) as const
    const { values, positionals } = parseArgs({
      args: [...args],
      allowPositionals: true,
      options: {
        number: option('i'),
        label: option('l'),
        priority: option('P'),
        tries: option('T'),
        successful: option('S'),
      },
    })
    const [at = ''] = positionals
    const partition = this.#partitions.find(
      ({ number }) =>
        partitionOn(this, number) === at || (at === this.device && values.number === String(number)),
    )
    if (partition === undefined && at !== this.device) {
      return failedWith(
        `ERROR: cgpt ${subcommand}: unable to access device ${at}: No such file or directory\n`,
      )
    }
    switch (subcommand) {
      case 'show':
        return `       start        size    part  contents\n${(partition === undefined ? this.#partitions : [partition]).map(shown).join('')}`
      case 'add':
        for (const key of ['priority', 'tries', 'successful'] as const)
          if (partition !== undefined && values[key] !== undefined) partition[key] = Number(values[key])
        return ''
      case 'prioritize':
        this.#prioritize(partition)
        return ''
      case 'next':
        return this.#next()
      case 'find':
        // Like the real cgpt, this prints a wrong name if the disk's name ends in a digit.
        return this.#partitions
          .filter(({ label }) => label === values.label)
          .map(({ number }) => `${this.device}${number}\n`)
          .join('')
      default:
        return subcommand === 'repair' ? '' : failedWith(`no ${subcommand}`)
    }
  }

  remove(): void {}

  /** Renumbers the priorities from 1, with the chosen partition highest. Priority 0 means unbootable. */
  #prioritize(chosen: Partition | undefined): void {
    const before = this.#partitions.map((each) => (each === chosen ? 16 : each.priority))
    const ranks = [0, ...new Set(before.filter((rank) => rank > 0).sort((a, b) => a - b))]
    for (const [i, each] of this.#partitions.entries()) each.priority = ranks.indexOf(before[i] ?? 0)
  }

  #next(): string {
    const [first] = this.#partitions
      .filter(({ tries, successful }) => tries > 0 || successful === 1)
      .sort((a, b) => b.priority - a.priority)
    if (first === undefined) throw new Error('nothing to boot')
    first.tries = Math.max(0, first.tries - 1)
    return `${first.uuid}\n`
  }
}

function shown({ number, label, uuid, priority, tries, successful }: Partition): string {
  const [start, size, part] = [startOf(number), SECTORS, number].map(String)
  const lines = [
    'Type: Alias for flatcar-rootfs',
    `UUID: ${uuid.toUpperCase()}`,
    `Attr: priority=${priority} tries=${tries} successful=${successful}`,
  ].map((line) => `${' '.repeat(34)}${line}\n`)
  return `${start?.padStart(12)}${size?.padStart(12)}${part?.padStart(8)}  Label: "${label}"\n${lines.join('')}`
}

const SECTORS = 2_048
const startOf = (number: number): number => number * SECTORS

/** Uses the real cgpt on a loop device. Requires root. */
export class RealDisk implements Disk {
  readonly #directory = mkdtempSync(join(tmpdir(), 'muster-flatcar-'))
  readonly device: string
  readonly cgpt: ToolFake

  constructor(cgpt: ToolFake) {
    this.cgpt = cgpt
    const image = join(this.#directory, 'disk.img')
    writeFileSync(image, '')
    truncateSync(image, 16 * 1024 * 1024)
    const write = (...args: string[]) => {
      const ended = cgpt([...args, image])
      if (typeof ended !== 'string' && ended.exitCode !== 0) throw new Error(ended.stderr)
    }
    write('create')
    for (const [i, { number, label, uuid }] of PARTITIONS.entries()) {
      const place = ['-b', String(startOf(number)), '-s', String(SECTORS), '-t', 'flatcar-rootfs']
      write('add', '-i', String(number), '-l', label, '-u', uuid, ...place, `-P${1 - i}`, '-T0', `-S${1 - i}`)
    }
    this.device = execFileSync('losetup', ['--find', '--show', image], { encoding: 'utf8' }).trim()
    // Some kernels do not scan a loop device's partition table automatically.
    execFileSync('partx', ['--add', this.device])
  }

  remove(): void {
    execFileSync('partx', ['--delete', this.device])
    execFileSync('losetup', ['--detach', this.device])
    rmSync(this.#directory, { recursive: true })
  }
}
