/**
 * Health of all machines and apps. Members are asked only while somebody looks, and the answer never waits
 * for a slow one.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import type { AppHealth, ClusterHealth } from '../../../core/status/health.ts'
import type { StatusDocument, StatusNode } from '../../../core/status/status.ts'
import type { InquiryRouter } from '../inquiry/inquiry-router.ts'
import type { InquiryQuestion } from '../inquiry/protocol.ts'
import { APPS_MAX } from './apps.ts'

export interface HealthPollerOptions {
  status(): StatusDocument
  readonly ask: InquiryRouter['ask']
}

export interface HealthPoller {
  look(): Promise<ClusterHealth>
}

/** The page polls every 2 s. */
const FRESH_MS = 10_000
const WAIT_MS = 700
const ANSWER_MS = 8_000
/** Per round; the oldest answers are refreshed first. */
const ASKED_MAX = 32
/** Even in the largest cluster each machine is asked twice in this time. */
const OLD_MS = 60_000

const share = z.number().min(0).max(1)

/** Later releases may add fields. */
export const machineHealthSchema = z.object({
  load: z.number().min(0),
  memory: share,
  disks: z
    .array(z.object({ path: z.string().max(4_096), used: share }))
    .max(64)
    .readonly(),
  /** In milliseconds since 1970. Null on agents, and `at` before the first one. */
  backup: z.object({ at: z.number().nullable() }).nullable(),
})
export type MachineHealthReport = z.infer<typeof machineHealthSchema>

export const appHealthSchema = z.object({
  kind: z.enum(['Deployment', 'StatefulSet', 'DaemonSet']),
  namespace: z.string().max(253),
  name: z.string().max(253),
  ready: z.number().int().min(0),
  wanted: z.number().int().min(0),
  why: z.string().max(1_024).nullable(),
})

interface Dated<T> {
  readonly said: T | null
  readonly atMs: number
}

export function startHealthPoller({ status, ask }: HealthPollerOptions): HealthPoller {
  const machines = new Map<string, Dated<MachineHealthReport>>()
  let apps: Dated<readonly AppHealth[]> = { said: null, atMs: Number.NEGATIVE_INFINITY }
  let beganMs = Number.NEGATIVE_INFINITY
  let asking: Promise<unknown> = Promise.resolve()

  const answers = async <T>(
    id: string,
    about: InquiryQuestion & { about: 'health' | 'apps' },
    schema: z.ZodType<T>,
  ) => {
    const items: T[] = []
    const signal = AbortSignal.timeout(ANSWER_MS)
    for await (const item of await ask(id, about, signal)) {
      if (items.length >= APPS_MAX) break
      items.push(schema.parse(item))
    }
    // A truncated answer ends like a complete one.
    signal.throwIfAborted()
    return items
  }

  const askMachine = async ({ id }: StatusNode): Promise<void> => {
    const said = await answers(id, { about: 'health' }, machineHealthSchema).catch(() => [])
    machines.set(id, { said: said[0] ?? null, atMs: performance.now() })
  }

  const askApps = async ({ self, nodes }: StatusDocument): Promise<void> => {
    const servers = nodes.filter(({ role, alive }) => role === 'server' && alive)
    const order = servers.toSorted((a, b) => Number(b.id === self.id) - Number(a.id === self.id))
    for (const { id } of order) {
      const said = await answers(id, { about: 'apps' }, appHealthSchema).catch(() => null)
      if (said === null) continue
      apps = { said, atMs: performance.now() }
      return
    }
    apps = { said: null, atMs: performance.now() }
  }

  const askAll = async (): Promise<void> => {
    const seen = status()
    const members = seen.nodes.filter(({ role }) => role !== 'pending')
    const known = new Set(members.map(({ id }) => id))
    for (const id of machines.keys()) if (!known.has(id)) machines.delete(id)
    const age = ({ id }: StatusNode): number => machines.get(id)?.atMs ?? Number.NEGATIVE_INFINITY
    const next = members.filter(({ alive }) => alive).sort((a, b) => (age(a) < age(b) ? -1 : 1))
    const isKubernetes = ['k3s', 'k0s'].includes(seen.distribution.kind)
    await Promise.all([...next.slice(0, ASKED_MAX).map(askMachine), ...(isKubernetes ? [askApps(seen)] : [])])
  }

  const known = (): ClusterHealth => {
    const now = performance.now()
    const rounds = Math.max(1, Math.ceil(machines.size / ASKED_MAX))
    const fresh = <T>({ said, atMs }: Dated<T>): T | null => (now - atMs < rounds * OLD_MS ? said : null)
    const heard = [...machines].flatMap(([id, one]) => {
      const said = fresh(one)
      return said === null ? [] : [{ id, ...said }]
    })
    const backups = heard.flatMap(({ backup }) => backup ?? [])
    const newest = Math.max(...backups.map(({ at }) => at ?? 0))
    return {
      apiVersion: 'muster/v1',
      machines: heard.map(({ backup, ...machine }) => machine),
      apps: fresh(apps),
      backup: backups.length === 0 ? null : { at: newest === 0 ? null : new Date(newest).toISOString() },
    }
  }

  return {
    async look() {
      if (performance.now() - beganMs >= FRESH_MS) {
        beganMs = performance.now()
        asking = askAll()
      }
      await Promise.race([asking, sleep(WAIT_MS)])
      return known()
    },
  }
}
