/**
 * Lab machines that boot from A/B slots. muster runs `reboot`, as on any machine without systemd. A fake `reboot`
 * records the request on disk, and the lab then power-cycles the machine. The boot loader chooses a slot, whose
 * system starts the daemon or fails to boot.
 */
import { chmodSync, existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { LabHost } from '../machines/host.ts'
import type { Lab } from '../machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../machines/lab-machine.ts'
import { until } from '../machines/until.ts'
import { bootSlots, installSlots, type SlotBoot } from './boot-loader.ts'
import type { SystemImage } from './system-image.ts'

const TOOL = join(import.meta.dirname, 'tool.sh')
/** The directory of the fake `reboot`. It comes first in PATH, so that it shadows the host's `reboot`. */
const BIN_PATH = `${SHARED_PATH}/bin`
/** The settings for the `os:` block. */
export const SLOTS_SETTINGS = { slots: 'exec', exec: TOOL } as const

const REBOOT = `#!/bin/sh
: >${DISK_PATH}/reboot
`

export interface SlotMachinesOptions {
  readonly lab: Lab
  readonly system: SystemImage
  /** Installs the files of this OS version on the machine's disk, before the daemon starts. */
  installFiles?(disk: string, version: string, host: LabHost): Promise<unknown>
  /** Replaces the default arguments of `muster up`. */
  upArguments?(host: LabHost): readonly string[]
  /** Called at every boot except the first. */
  onBoot?(host: LabHost, boot: SlotBoot): void
  /** Called when the machine requests a reboot. */
  onReboot?(host: LabHost): void
}

export interface SlotMachines {
  start(host: LabHost): Promise<void>
  /** Starts the daemon of a running machine again, after it was stopped. */
  startDaemon(host: LabHost): Promise<void>
  cutPower(host: LabHost): Promise<void>
  /** Powers the machine on after {@link cutPower}, and boots it. */
  restorePower(host: LabHost): Promise<void>
  /** Returns the OS version that the machine runs, or null while it is off. */
  running(host: LabHost): string | null
  /** Ignores further reboots, and waits for the current one. */
  stop(): Promise<void>
}

export function slotMachines(options: SlotMachinesOptions): SlotMachines {
  const { lab, system, installFiles, onBoot, onReboot } = options
  const bin = join(lab.directory, 'shared/bin')
  mkdirSync(bin)
  writeFileSync(join(bin, 'reboot'), REBOOT)
  chmodSync(join(bin, 'reboot'), 0o755)
  const running = new Map<LabHost, string>()
  const stopping = new AbortController()
  const watches: Promise<void>[] = []

  const diskOf = (host: LabHost): string => join(lab.directory, `host-${host.index}`, 'disk')
  const startDaemon = async (host: LabHost): Promise<void> => {
    const upArguments = options.upArguments?.(host) ?? host.access.upArguments
    await host.startDaemon({ upArguments, env: { PATH: `${BIN_PATH}:${process.env.PATH ?? ''}` } })
  }
  const boot = async (host: LabHost): Promise<SlotBoot> => {
    rmSync(join(diskOf(host), 'reboot'), { force: true })
    const boot = bootSlots(join(diskOf(host), 'slots'), host.name)
    running.set(host, boot.version)
    await installFiles?.(diskOf(host), boot.version, host)
    await startDaemon(host)
    return boot
  }
  const cutPower = async (host: LabHost): Promise<void> => {
    running.delete(host)
    await lab.powerOff(host)
  }
  const restorePower = async (host: LabHost): Promise<void> => {
    await lab.powerOn(host)
    const booted = await boot(host)
    onBoot?.(host, booted)
  }
  /** Handles each reboot request once. */
  const watchForReboots = async (host: LabHost): Promise<void> => {
    const requestFile = join(diskOf(host), 'reboot')
    const { signal } = stopping
    while (!signal.aborted) {
      const isRequested = await until(
        'a reboot is ordered',
        () => running.has(host) && existsSync(requestFile),
        {
          timeoutMs: Number.POSITIVE_INFINITY,
          everyMs: 50,
          signal,
        },
      ).catch(() => false)
      if (!isRequested || !running.has(host)) continue
      onReboot?.(host)
      await cutPower(host)
      await restorePower(host)
    }
  }

  return {
    start: async (host) => {
      installSlots(join(diskOf(host), 'slots'), system)
      await boot(host)
      watches.push(watchForReboots(host))
    },
    startDaemon,
    cutPower,
    restorePower,
    running: (host) => running.get(host) ?? null,
    stop: async () => {
      stopping.abort()
      await Promise.all(watches)
    },
  }
}
