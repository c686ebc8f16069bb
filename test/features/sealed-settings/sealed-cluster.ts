import { createServer } from 'node:http'
import { expect, onTestFinished } from 'vitest'
import { listenOnLoopback } from '../../../lab/machines/free-port.ts'
import { isRefusal } from '../../../src/core/plan/changes/refusal.ts'
import { changeSealedSetting } from '../../../src/core/plan/changes/sealed-settings.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import type { StatusDocument } from '../../../src/core/status/status.ts'
import { ClusterWebhook } from '../../../src/features/alerts/cluster-webhook.ts'
import { alertsFeature } from '../../../src/features/alerts/feature.ts'
import { heartbeatFeature } from '../../../src/features/alerts/heartbeat.ts'
import { ClusterBucket } from '../../../src/features/backups/cluster-bucket.ts'
import { serveSetting } from '../../../src/features/sealed-settings/serve.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import type { Feature, FeatureContext } from '../../../src/host/daemon/feature.ts'
import type { PeerCallHandler } from '../../../src/host/net/rpc/call.ts'
import { findHandler } from '../../../src/host/net/rpc/server.ts'
import { createCrypto } from '../../../src/host/state/identity/crypto.ts'
import { loadOrCreateIdentity } from '../../../src/host/state/identity/identity.ts'
import { STATE_FORMAT } from '../../../src/host/state/state-format.ts'
import { openStateStore } from '../../../src/host/state/store.ts'
import { testDirectory } from '../../directories.ts'

async function newMachine(name: string, role: 'server' | 'agent') {
  const stateDirectory = testDirectory()
  const store = await openStateStore(stateDirectory, STATE_FORMAT)
  const identity = await loadOrCreateIdentity(store)
  await store.close()
  const member = { id: identity.id, name, role, alive: true, sealKey: identity.sealKey.publicKey }
  return { member, stateDirectory, crypto: createCrypto(identity), calls: [] as PeerCallHandler[] }
}

/** Starts a server and an agent that share one plan. */
export async function sealedCluster(
  status: () => StatusDocument,
  own: { s3?: object; isDrill?: boolean } = {},
) {
  const machines = [await newMachine('rack-1', 'server'), await newMachine('rack-2', 'agent')] as const
  const members = machines.map(({ member }) => member)
  const secrets = [{ node: machines[0].member.id, sealed: new Uint8Array() }]
  let plan = { members, secrets } as unknown as Plan
  const contextOf = ({ member, stateDirectory, crypto }: (typeof machines)[number]) =>
    ({
      self: member.id,
      crypto,
      clock: SYSTEM_CLOCK,
      config: { stateDirectory, events: null, backups: { s3: null, isDrill: false, ...own } },
      origin: { caFile: null, env: {} },
      driver: { plan: () => plan, history: () => [] },
      members: () => members,
      status,
      log: () => undefined,
      async ask(id: string, { about }: { about: string }, asked: object, signal: AbortSignal) {
        const calls = machines.find((each) => each.member.id === id)?.calls ?? []
        const { handler, request } = findHandler(calls, { about, ...asked })
        return await handler.run(request as never, signal, member.id)
      },
    }) as unknown as FeatureContext
  const startOn = (machine: (typeof machines)[number]) => {
    const context = contextOf(machine)
    const [bucket, webhook] = [new ClusterBucket(context), new ClusterWebhook(context)]
    const features: Feature[] = [
      serveSetting(context, bucket),
      alertsFeature(context, webhook, { suppressesAlerts: () => true }),
      heartbeatFeature(context, 20),
    ]
    machine.calls = features.flatMap(({ peerCalls = [] }) => peerCalls)
    for (const feature of features) onTestFinished(async () => void (await feature.stop?.()))
    return { context, bucket, webhook, routes: features.flatMap(({ routes = [] }) => routes) }
  }
  const apply = (command: Command): void => {
    const changes = command.verb === 'sealed-setting' ? changeSealedSetting(plan, command) : {}
    plan = { ...plan, ...(isRefusal(changes) ? expect.fail(changes.refused) : changes) }
  }
  return { server: startOn(machines[0]), startAgent: () => startOn(machines[1]), apply }
}

/** Starts an HTTP server on loopback, which records each request's method and path. */
export async function startReceiver(answer: (path: string) => readonly [number, string] = () => [200, 'OK']) {
  const requests: string[] = []
  const server = createServer(({ method, url = '' }, response) => {
    const [status, text] = answer(url)
    requests.push(`${method} ${url}`)
    response.writeHead(status, { 'retry-after': '0' }).end(text)
  })
  const host = `127.0.0.1:${await listenOnLoopback(server)}`
  onTestFinished(() => void server.close())
  return { host, requests }
}
