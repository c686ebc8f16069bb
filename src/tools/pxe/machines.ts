/** The machines heard of while a laptop serves. */
import { readFile } from 'node:fs/promises'
import type { Seen } from './dnsmasq.ts'
import type { Report } from './image-server.ts'
import type { ClusterPlace } from './members.ts'

export interface Machine {
  /** MAC address that it booted from. */
  readonly card: string
  address: string | null
  state: MachineState
  text: string
  /** 0 to 100 while writing and checking. */
  percent: number | null
  /** When its state last changed or its firmware last asked, in milliseconds. */
  heardAt: number
}

const REPORTED = ['writing', 'installed', 'asks', 'unfit', 'failed'] as const
type Reported = (typeof REPORTED)[number]
export type MachineState =
  | 'asked'
  /** Asked, and took nothing. */
  | 'ignores'
  | 'loading'
  /** Was given the installer, and says nothing. */
  | 'silent'
  | 'runs'
  | 'member'
  | Reported

/** Some firmware tries all its cards, and waits for each. */
const IGNORED_MS = 45_000
const IGNORES =
  'asked, and loaded nothing. Let 69 and 4011/udp through this computer’s firewall, and switch off any other PXE server. Or use --dhcp on a separate switch, `muster image stick`, or next-server and the file name of the DHCP server'
/** It speaks within a minute, or never; emulated machines are slower. */
const SILENT_MS = 300_000
const SILENT =
  'got the installer, and has been silent since. Look at its screen, or use `muster image stick`, which needs no network'
const STEPS: Readonly<Record<string, string>> = {
  'grub.cfg': 'is looking for a system on its disks',
  vmlinuz: 'is loading the installer',
  initrd: 'is starting the installer',
}
/** Asked for by x86 processors other than x86-64 (config/installer/grub.cfg). */
const OTHER_PROCESSOR = 'processor.cfg'
const UNFIT = 'is not the kind of machine that the system is for'
const KINDS: Readonly<Record<string, string>> = { 0: 'BIOS', 7: 'UEFI', 9: 'UEFI', 11: 'UEFI, arm64' }

export class Machines {
  readonly all = new Map<string, Machine>()
  readonly #onChange: (machine: Machine) => void
  readonly #kinds: readonly number[]

  /** @param kinds of machines that can be served */
  constructor(kinds: readonly number[], onChange: (machine: Machine) => void) {
    this.#kinds = kinds
    this.#onChange = onChange
  }

  async seen({ kind, card, address, what }: Seen, now: number): Promise<void> {
    const known = card ?? [...this.all.values()].find((one) => one.address === address)?.card
    const whose = known ?? (await cardOf(address))
    // Other computers ask for addresses, too.
    if (whose === null || (what === null && !this.all.has(whose))) return
    const machine = this.#get(whose, now)
    if (address !== null) machine.address = address
    if (kind === 'loaded') {
      const text = STEPS[what ?? '']
      if (text !== undefined) this.#change(machine, 'loading', text, now)
      if (what === OTHER_PROCESSOR) this.#change(machine, 'unfit', UNFIT, now)
      return
    }
    if (kind !== 'asked') return
    machine.heardAt = now
    const isOurs = this.#kinds.includes(Number(what))
    const hardware = KINDS[what ?? ''] ?? `hardware of kind ${what}`
    if (isOurs) this.#change(machine, 'asked', `is asking for something to boot (${hardware})`, now)
    else this.#change(machine, 'unfit', `${UNFIT} (${hardware})`, now)
  }

  reported({ card, address, state, text }: Report, now: number): void {
    const named = REPORTED.find((one) => one === state)
    if (named === undefined) return
    const machine = this.#get(card, now)
    machine.address = address
    if (/^\d+$/.test(text)) {
      machine.percent = Math.min(100, Number(text))
      this.#onChange(machine)
    } else this.#change(machine, named, text, now)
  }

  /** A machine at this address runs muster. @param place in the cluster; null: it has none yet */
  async runsMuster(address: string, place: ClusterPlace | null, now: number): Promise<void> {
    const machine = this.all.get((await cardOf(address)) ?? '')
    if (machine === undefined) return
    machine.address = address
    if (place === null) this.#change(machine, 'runs', 'runs muster, and is looking for the others', now)
    else
      this.#change(machine, 'member', `is in the cluster: ${place.name}, ${place.role} ${place.address}`, now)
  }

  /** Looks for machines that take no offer, or are silent. */
  look(now: number): void {
    for (const machine of this.all.values()) {
      const { state, text, heardAt } = machine
      if (state === 'asked' && now - heardAt > IGNORED_MS) this.#change(machine, 'ignores', IGNORES, now)
      if (state === 'loading' && text === STEPS.initrd && now - heardAt > SILENT_MS)
        this.#change(machine, 'silent', SILENT, now)
    }
  }

  #get(card: string, now: number): Machine {
    const known = this.all.get(card)
    if (known !== undefined) return known
    const machine = { card, address: null, state: 'asked', text: '', percent: null, heardAt: now } as const
    const made: Machine = { ...machine }
    this.all.set(card, made)
    return made
  }

  #change(machine: Machine, state: MachineState, text: string, heardAt: number): void {
    if (machine.state === state && machine.text === text) return
    Object.assign(machine, { state, text, heardAt, percent: null })
    this.#onChange(machine)
  }
}

/** The card behind an address of the LAN, which this computer has just talked to. */
async function cardOf(address: string | null): Promise<string | null> {
  const rows = (await readFile('/proc/net/arp', 'utf8')).split('\n').map((line) => line.split(/\s+/))
  return rows.find(([ip]) => ip === address)?.[3] ?? null
}
