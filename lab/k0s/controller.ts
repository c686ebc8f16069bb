/**
 * `k0s controller [--enable-worker]`. The stages of a start, in order:
 *
 *     start → authority (made or fetched) → member-added → etcd-started → voter → api-ready → node-registered
 *
 * Without a token and without data it creates a new cluster.
 */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { buildInfo, scaled } from '../kubernetes/build-info.ts'
import { call } from '../kubernetes/https-client.ts'
import { Fatal, goErrorText, log } from '../kubernetes/log.ts'
import { Objects } from '../kubernetes/objects.ts'
import type { K0sControllerState } from './cluster-state.ts'
import type { K0sFlags } from './command-line.ts'
import { ControllerEtcd, hasJoined } from './controller-etcd.ts'
import { K0sControllers } from './controllers.ts'
import { K0sKubelet } from './kubelet.ts'
import { ensurePki, writePrivate } from './pki.ts'
import { listen } from './servers.ts'
import { nodeConfig, nodeSettings, tokenData, varsOf } from './settings.ts'
import { k0sStages } from './stages.ts'
import { serveStatus } from './status.ts'
import { type JoinToken, readToken } from './tokens.ts'

export async function runController(flags: K0sFlags): Promise<void> {
  const vars = varsOf(flags)
  const config = nodeConfig(flags)
  const node = nodeSettings(flags)
  const stages = k0sStages(vars.data)
  for (const directory of [vars.data, vars.pki]) mkdirSync(directory, { recursive: true, mode: 0o755 })
  await stages.pass('start')
  const given = hasJoined(vars) ? '' : tokenData(flags)
  const token = given === '' ? null : readToken(given, 'controller')
  if (token !== null) await fetchAuthority(token, vars.pki)
  await ensurePki(vars, config)
  await stages.pass('authority')
  const isWorker = flags.is('enable-worker')
  await serveStatus(vars.socket, {
    Role: 'controller',
    Version: buildInfo.version,
    Workloads: isWorker,
    K0sVars: vars,
  })

  const member = new ControllerEtcd(vars, config, node.name)
  endOnSignals(member)
  await sleep(scaled(1_000))
  await member.start(token, stages)
  await stages.pass('etcd-started')
  await member.untilReady()
  await stages.pass('voter')
  const etcd = member.client
  const state: K0sControllerState = {
    vars,
    config,
    stages,
    member,
    etcd,
    objects: new Objects(etcd),
    isApiUp: false,
  }
  await listen(state)
  await sleep(scaled(3_000))
  state.isApiUp = true
  new K0sControllers(state).start()
  await stages.pass('api-ready')
  log('info', 'Controller has started')
  if (!isWorker) return

  const labels = ['node.k0sproject.io/role=control-plane', ...node.labels]
  const taints = flags.is('no-taints') ? [] : ['node-role.kubernetes.io/control-plane:NoSchedule']
  const kubelet = new K0sKubelet(vars, { ...node, labels, taints: [...node.taints, ...taints] }, true)
  await kubelet.run(async () => kubelet.ownToken(state))
  await stages.pass('node-registered')
}

const Authority = z.object({ key: z.base64(), cert: z.base64(), saKey: z.base64(), saPub: z.base64() })

/** k0s uses the default number of attempts of retry.Do. */
const ATTEMPTS = 10

async function fetchAuthority({ server, ca, token }: JoinToken, pki: string): Promise<void> {
  log('info', `Joining existing cluster via ${server}`)
  for (let attempt = 1; ; attempt++) {
    try {
      const reply = await call(`${server}/v1beta1/ca`, { ca, headers: { authorization: `Bearer ${token}` } })
      if (reply.status === 401)
        throw new Error('the server has asked for the client to provide credentials (get ca)')
      if (reply.status !== 200) throw new Error(reply.text)
      const { key, cert, saKey, saPub } = Authority.parse(JSON.parse(reply.text))
      const files = { 'ca.key': key, 'ca.crt': cert, 'sa.key': saKey, 'sa.pub': saPub }
      for (const [name, base64] of Object.entries(files))
        writePrivate(join(pki, name), Buffer.from(base64, 'base64').toString('utf8'))
      log('info', 'Got valid CA response, storing certificates')
      return
    } catch (error) {
      if (attempt === ATTEMPTS)
        throw new Fatal(
          `failed to join controller: failed to join existing cluster via ${server}: ${goErrorText(error)}`,
        )
      await sleep(scaled(100 * 2 ** attempt))
    }
  }
}

function endOnSignals(member: ControllerEtcd): void {
  for (const signal of ['SIGTERM', 'SIGINT'] as const) {
    process.once(signal, () => {
      log('info', `Shutting down process: received signal ${signal}`)
      void member.end().then(() => process.exit(0))
    })
  }
}
