/** Runs client.ts on a machine, and records its sales. All machines of a lab share one clock. */
import { type ChildProcess, spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { LabHost } from '../machines/host.ts'
import { until } from '../machines/until.ts'
import type { Sale } from './client.ts'

const TIMEOUT_MS = 300_000

export class Customer implements Disposable {
  /** The completed requests, in order of completion. */
  readonly sales: Sale[] = []
  readonly #client: ChildProcess

  constructor(host: LabHost, address: string) {
    const [file, ...args] = host.access.inside([
      process.execPath,
      join(import.meta.dirname, 'client.ts'),
      address,
    ])
    const client = spawn(file, args, { stdio: ['pipe', 'pipe', 'inherit'] })
    createInterface(client.stdout).on('line', (line) => this.sales.push(JSON.parse(line)))
    this.#client = client
  }

  acknowledged(from = 0): Sale[] {
    return this.sales.filter(({ pod, endedAt }) => pod !== null && endedAt >= from)
  }

  /** The longest time without an acknowledgement since `from`, in seconds. */
  longestGapS(from: number): number {
    const times = [
      from,
      ...this.acknowledged(from).map(({ endedAt }) => endedAt),
      this.sales.at(-1)?.endedAt ?? from,
    ]
    return (
      times.reduce((longest, time, index) => Math.max(longest, time - (times[index - 1] ?? time)), 0) / 1_000
    )
  }

  /** Waits for the first acknowledgement that matches, among those of the requests that began after `from`. */
  untilAcknowledged(from: number, isWanted = (_sale: Sale): boolean => true): Promise<Sale> {
    const find = () => this.acknowledged(from).find((sale) => sale.at >= from && isWanted(sale))
    return until('the till acknowledges a row', find, { timeoutMs: TIMEOUT_MS, everyMs: 250 })
  }

  [Symbol.dispose](): void {
    this.#client.stdin?.destroy()
  }
}
