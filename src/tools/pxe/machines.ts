/** Tracks the boot and installation progress of each machine during `muster image serve`. */
import { findMacAddress } from './arp-table.ts'
import type { BootEvent } from './dnsmasq.ts'
import type { InstallerReport } from './image-server.ts'
import type { ClusterMembership } from './members.ts'

export interface Machine {
  /** The MAC address of the interface from which the machine booted. */
  readonly card: string
  address: string | null
  state: MachineState
  text: string
  /** The progress from 0 to 100 while the disk is written and verified. */
  percent: number | null
  /** The time of the machine's last state change or PXE request, in milliseconds. */
  lastSeenAt: number
  /** Whether the current `muster image serve` process installed the machine. */
  isInstalledHere: boolean
  /** Whether the machine skips the installer and boots from its own disk at its next network boot. */
  skipsInstaller: 'always' | 'once' | 'no'
}

/**
 * The states that an installer can report. `waits` means that the user is being asked to confirm the installation.
 * `asks` means that no prompt is possible, so the user must pass --wipe or --allow.
 */
const REPORTED_STATES = [
  'writing',
  'installed',
  'asks',
  'waits',
  'declined',
  'unanswered',
  'unfit',
  'failed',
] as const
type ReportedState = (typeof REPORTED_STATES)[number]
export type MachineState =
  /** The machine has sent a PXE request. */
  | 'asked'
  /** The machine sent a PXE request, but downloaded nothing. */
  | 'ignores'
  | 'loading'
  /** The machine downloaded a boot loader, but nothing after that. */
  | 'stuck'
  /** The machine downloaded the installer, which never reported back. */
  | 'silent'
  /** The machine runs muster, but has not joined the cluster yet. */
  | 'runs'
  | 'member'
  | ReportedState

/**
 * Maps an installation state to whether the machine's next PXE boot skips the installer and starts from the local disk.
 * For a state that is not listed, the machine keeps its previous setting.
 */
const SKIPS_INSTALLER: Partial<Record<MachineState, Machine['skipsInstaller']>> = {
  installed: 'always',
  asks: 'always',
  unfit: 'always',
  declined: 'always',
  unanswered: 'once',
  waits: 'no',
  writing: 'no',
}
/** The GRUB script that lists the machines that skip the installer. */
export const SKIP_LIST_FILE = 'machines.cfg'
/** Limits the number of tracked machines, because anyone on the network can forge MAC addresses. */
const MACHINES_MAX = 4_096

/**
 * How long a PXE-booting machine may go without requesting a file before it is reported as stuck. Some firmware tries
 * every network interface in turn, with a timeout on each.
 */
const DOWNLOAD_TIMEOUT_MS = 45_000
const NO_DOWNLOAD_TEXT =
  'sent a PXE request, but loaded nothing. Open UDP ports 69 and 4011 in this computer’s firewall, and switch off any other PXE server. If that does not help, use --dhcp on a separate switch, use `muster image stick`, or set next-server and the boot file name in your DHCP server'
/** How long to wait for the installer's first report. Hardware needs under a minute, but emulators are slower. */
const INSTALLER_TIMEOUT_MS = 300_000
const NO_REPORT_TEXT =
  'loaded the installer, but has not reported since. Look at its screen, or use `muster image stick`, which needs no network'
const BOOT_LOADER_TEXT = 'is loading the boot loader'
/**
 * The progress text for a machine that downloads the signed GRUB. Only shim, the first Secure Boot stage, requests that
 * file, so the download also shows that shim has started.
 */
const SIGNED_GRUB_TEXT = 'is loading the signed GRUB'
const PROGRESS_BY_FILE: Readonly<Record<string, string>> = {
  'bios.0': `${BOOT_LOADER_TEXT} (BIOS)`,
  'uefi.efi': `${BOOT_LOADER_TEXT} (UEFI)`,
  'unsigned.efi': `${BOOT_LOADER_TEXT} (UEFI, not signed)`,
  'grubx64.efi': SIGNED_GRUB_TEXT,
  'grubaa64.efi': SIGNED_GRUB_TEXT,
  'grub.cfg': 'is looking for a system on its disks',
  vmlinuz: 'is loading the installer',
  initrd: 'is starting the installer',
}
/** The diagnosis for a machine that hangs, by the last boot step that it reached. */
const STUCK_DIAGNOSES: ReadonlyMap<string | undefined, string> = new Map([
  [
    PROGRESS_BY_FILE['bios.0'],
    'loaded the boot loader, which then requested no files. Switch the machine to UEFI boot, or use `muster image stick`',
  ],
  [
    PROGRESS_BY_FILE['uefi.efi'],
    'loaded the boot loader, but did not start it. If its screen says "Access Denied" or "Security Violation", Secure Boot refused it: allow Microsoft’s third-party UEFI CA in the firmware, or switch Secure Boot off (docs/boot-and-firmware.md)',
  ],
  [
    PROGRESS_BY_FILE['unsigned.efi'],
    'loaded the boot loader, but did not start it. That program is not signed: switch Secure Boot off in the machine’s firmware',
  ],
  [
    SIGNED_GRUB_TEXT,
    'loaded the signed GRUB, which then requested no files from this computer. GRUB uses the DHCP server instead if that server offers its own boot file. Use --dhcp on a separate switch, `muster image stick`, or --unsigned with Secure Boot off. If the screen says "Security Violation", this GRUB is revoked: build the image again',
  ],
])
/**
 * The file that GRUB requests over TFTP to tell this server that the machine has an unsupported 32-bit x86 CPU (see
 * config/installer/grub.cfg).
 */
const UNSUPPORTED_CPU_FILE = 'processor.cfg'
const WRONG_HARDWARE_TEXT = 'has a CPU or firmware type that the image does not support'
const CLIENT_TYPE_NAMES: Readonly<Record<string, string>> = {
  0: 'BIOS',
  7: 'UEFI',
  9: 'UEFI',
  11: 'UEFI, arm64',
}

export class MachineTracker {
  readonly all = new Map<string, Machine>()
  readonly #onChange: (machine: Machine) => void
  readonly #supportedClientTypes: readonly number[]

  /**
   * Creates a tracker that calls `onChange` when a machine's boot or installation state changes.
   * @param supportedClientTypes the PXE client architecture types that the image supports
   */
  constructor(supportedClientTypes: readonly number[], onChange: (machine: Machine) => void) {
    this.#supportedClientTypes = supportedClientTypes
    this.#onChange = onChange
  }

  recordBootEvent({ kind, card, address, detail }: BootEvent, now: number): void {
    const knownMac = card ?? [...this.all.values()].find((candidate) => candidate.address === address)?.card
    const mac = knownMac ?? findMacAddress(address)
    // Ignore ordinary DHCP clients.
    if (mac === null || (detail === null && !this.all.has(mac))) return

    const machine = this.#getOrCreate(mac, now)
    if (machine === null) return
    if (address !== null) machine.address = address

    if (kind === 'loaded') {
      if (detail === SKIP_LIST_FILE && machine.skipsInstaller === 'once') {
        machine.skipsInstaller = 'no'
        this.#setState(machine, 'loading', 'boots its existing system', now)
      }
      const text = PROGRESS_BY_FILE[detail ?? '']
      if (text !== undefined) this.#setState(machine, 'loading', text, now)
      if (detail === UNSUPPORTED_CPU_FILE) this.#setState(machine, 'unfit', WRONG_HARDWARE_TEXT, now)
      return
    }

    if (kind !== 'asked') return
    machine.lastSeenAt = now
    const isSupported = this.#supportedClientTypes.includes(Number(detail))
    const hardware = CLIENT_TYPE_NAMES[detail ?? ''] ?? `hardware of kind ${detail}`
    if (isSupported) this.#setState(machine, 'asked', `is requesting a network boot (${hardware})`, now)
    else this.#setState(machine, 'unfit', `${WRONG_HARDWARE_TEXT} (${hardware})`, now)
  }

  recordReport({ card, address, state, text }: InstallerReport, now: number): void {
    const reportedState = REPORTED_STATES.find((candidate) => candidate === state)
    if (reportedState === undefined) return

    const machine = this.#getOrCreate(card, now)
    if (machine === null) return
    machine.address = address

    if (reportedState === 'installed' && machine.state === 'writing') machine.isInstalledHere = true
    if (reportedState === 'writing' && /^\d+$/.test(text)) {
      // A numeric report is the percentage of the disk written so far. Also set the state to `writing`, in case the
      // installer's first report was lost.
      Object.assign(machine, { state: reportedState, skipsInstaller: SKIPS_INSTALLER[reportedState] })
      machine.percent = Math.min(100, Number(text))
      this.#onChange(machine)
    } else {
      this.#setState(machine, reportedState, text, now)
    }
  }

  /**
   * Records that the machine at this IP address runs muster. Returns null if it did not boot from this server.
   * @param membership the machine's cluster membership, or null if it has not joined yet
   */
  recordMusterRunning(address: string, membership: ClusterMembership | null, now: number): Machine | null {
    const machine = this.all.get(findMacAddress(address) ?? '')
    if (machine === undefined) return null

    machine.address = address
    if (membership === null) {
      this.#setState(machine, 'runs', 'runs muster, and is looking for the others', now)
    } else {
      this.#setState(
        machine,
        'member',
        `is in the cluster: ${membership.name}, ${membership.role} ${membership.address}`,
        now,
      )
    }
    return machine
  }

  /** Marks the machines whose network boot has timed out. */
  expire(now: number): void {
    for (const machine of this.all.values()) {
      const { state, text, lastSeenAt } = machine
      if (state === 'asked' && now - lastSeenAt > DOWNLOAD_TIMEOUT_MS) {
        this.#setState(machine, 'ignores', NO_DOWNLOAD_TEXT, now)
      }
      const diagnosis = state === 'loading' ? STUCK_DIAGNOSES.get(text) : undefined
      if (diagnosis !== undefined && now - lastSeenAt > DOWNLOAD_TIMEOUT_MS) {
        this.#setState(machine, 'stuck', diagnosis, now)
      }
      if (
        state === 'loading' &&
        text === PROGRESS_BY_FILE.initrd &&
        now - lastSeenAt > INSTALLER_TIMEOUT_MS
      ) {
        this.#setState(machine, 'silent', NO_REPORT_TEXT, now)
      }
    }
  }

  #getOrCreate(card: string, now: number): Machine | null {
    const existingMachine = this.all.get(card)
    if (existingMachine !== undefined || this.all.size >= MACHINES_MAX) return existingMachine ?? null

    const newMachine: Machine = {
      ...{ card, address: null, state: 'asked', text: '', percent: null, lastSeenAt: now },
      ...{ isInstalledHere: false, skipsInstaller: 'no' },
    }
    this.all.set(card, newMachine)
    return newMachine
  }

  #setState(machine: Machine, state: MachineState, text: string, now: number): void {
    if (machine.state === state && machine.text === text) return
    Object.assign(machine, {
      state,
      text,
      lastSeenAt: now,
      percent: null,
      skipsInstaller: SKIPS_INSTALLER[state] ?? machine.skipsInstaller,
    })
    this.#onChange(machine)
  }
}
