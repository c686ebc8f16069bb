/** Lets the machines of a lab power themselves off. A fake `poweroff` leaves a file, and the lab halts the machine. */
import { chmodSync, existsSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { LabHost } from './host.ts'
import type { Lab } from './lab.ts'
import { DISK_PATH } from './lab-machine.ts'
import { until } from './until.ts'

const STOPPING_MS = 90_000

export interface PowerButtons {
  /** The environment for the daemons. */
  readonly env: Readonly<Record<string, string>>
  /** The hosts that have powered themselves off, in order. Tests may clear the list. */
  readonly off: { readonly host: LabHost; readonly at: number }[]
  stop(): Promise<void>
}

export function powerButtons(lab: Lab): PowerButtons {
  const program = lab.share('poweroff', `#!/bin/sh\n: >${DISK_PATH}/poweroff\n`)
  chmodSync(join(lab.directory, 'shared/poweroff'), 0o755)
  const off: PowerButtons['off'] = []
  let isStopped = false
  const watchForPowerOff = async (host: LabHost): Promise<void> => {
    const requestFile = join(lab.directory, `host-${host.index}/disk/poweroff`)
    for (; !isStopped; await sleep(50)) {
      if (!existsSync(requestFile)) continue
      const at = Date.now()
      // Like a real system, let the shutdown command finish first.
      const isCommandOver = async () =>
        (await host.exec(['pgrep', '--full', ' shutdow[n] --'])).exitCode !== 0
      await until('the command has ended', isCommandOver, { timeoutMs: STOPPING_MS, everyMs: 500 })
      await lab.halt(host)
      rmSync(requestFile)
      off.push({ host, at })
    }
  }
  const watches = lab.hosts.map(watchForPowerOff)
  return {
    env: { MUSTER_POWEROFF: program },
    off,
    async stop() {
      isStopped = true
      await Promise.all(watches)
    },
  }
}
