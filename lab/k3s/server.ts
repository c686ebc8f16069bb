/**
 * `k3s server`. The stages of a start, in order:
 *
 *     start → bootstrapped (has the CAs) → listening (/ping, /cacerts) → member-added → peers-asked → etcd-started
 *           → voter → api-ready → node-registered
 */
import { spawn } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { createServer } from 'node:https'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Caller, certified } from '../kubernetes/access.ts'
import { buildInfo, minorOf, scaled } from '../kubernetes/build-info.ts'
import { EtcdGatewayClient } from '../kubernetes/etcd-gateway.ts'
import { type ApiState, serveKubernetes } from '../kubernetes/kube-api.ts'
import { Fatal, goErrorText, log } from '../kubernetes/log.ts'
import { Objects } from '../kubernetes/objects.ts'
import type { CertKeyPair, Subject } from '../kubernetes/pki.ts'
import { failed, respond } from '../kubernetes/response.ts'
import { writeSynced } from '../kubernetes/synced-file.ts'
import { callerOf } from './access.ts'
import {
  type Authorities,
  authorityOf,
  bootstrapKey,
  ensureCertificate,
  makeAuthorities,
  saveAuthorities,
  savedAuthorities,
  writePrivate,
} from './authorities.ts'
import {
  checkBootstrap,
  type K3sServerState,
  openBootstrap,
  reconcileBootstrap,
  recordBootstrap,
  storedAuthorities,
} from './cluster-state.ts'
import { K3sControllers } from './controllers.ts'
import { compareCritical } from './critical.ts'
import { EmbeddedEtcd, handleTombstone, isInitialised, type JoinTarget, resetFlag } from './embedded-etcd.ts'
import { authorityAt, requestAs } from './join-request.ts'
import { K3sKubelet } from './kubelet.ts'
import { startNetworkPolicies } from './network-policy.ts'
import { makePodsNetwork } from './pods-network.ts'
import { checkFlannel, type ServerSettings } from './settings.ts'
import { type K3sStages, k3sStages } from './stages.ts'
import { supervise } from './supervisor-api.ts'
import { fullToken, parseToken } from './token.ts'

export async function runServer(settings: ServerSettings): Promise<void> {
  const stages = k3sStages(settings.dataDirectory)
  log('info', `Starting k3s ${buildInfo.version} (${buildInfo.commit})`)
  mkdirSync(settings.directory, { recursive: true, mode: 0o700 })
  await stages.pass('start')
  checkVersion(settings)
  handleTombstone(settings)
  const { authorities, password, joinTarget } = await prepared(settings)
  saveAuthorities(settings.directory, authorities)
  const etcdClient = await writeCertificates(settings, authorities)
  await stages.pass('bootstrapped')

  const state = assemble(settings, stages, authorities, password, etcdClient)
  if (settings.clusterReset) {
    if (state.member === null) throw new Fatal('cluster-reset is only for embedded etcd')
    await state.member.reset(() => takeBootstrap(state))
    process.exit(0)
  }
  rmSync(resetFlag(settings), { force: true })
  await listen(state)
  await writeKubeconfig(settings, authorities)
  await stages.pass('listening')
  checkFlannel(settings, settings.critical.FlannelBackend ?? '')

  endOnSignals(state)
  if (state.member !== null) {
    await sleep(scaled(2_000))
    await state.member.start(joinTarget)
  }
  await stages.pass('etcd-started')
  await untilVoter(state)
  await checkToken(state)
  await reconcileBootstrap(state)
  await stages.pass('voter')
  if (settings.disableApiServer) return
  await sleep(scaled(3_000))
  state.isApiUp = true
  new K3sControllers(state).start()
  await stages.pass('api-ready')
  if (!settings.disableAgent) makePodsNetwork(settings, settings.critical.FlannelBackend ?? '')
  log('info', 'k3s is up and running')
  notifyReady()
  void watchRange(state)
  if (settings.disableAgent) return

  const { crt } = authorityOf(authorities, 'server-ca')
  const kubelet = new K3sKubelet(settings, {
    url: `https://127.0.0.1:${settings.port}`,
    ca: crt,
    password: state.passwords.node,
  })
  await kubelet.enrol()
  await kubelet.register()
  await stages.pass('node-registered')
  kubelet.startHeartbeats()
  if (settings.critical.DisableNPC !== '') return
  try {
    await startNetworkPolicies(kubelet)
  } catch (error) {
    await state.member?.end()
    throw error
  }
}

/** Tells systemd that startup is complete, as a unit with Type=notify requires. See sd_notify(3). */
function notifyReady(): void {
  if (process.env.NOTIFY_SOCKET === undefined) return
  const notify = spawn('systemd-notify', ['--ready'], { stdio: 'inherit' })
  notify.on('error', (error) => log('error', goErrorText(error)))
}

interface Prepared {
  readonly authorities: Authorities
  readonly password: string
  /** Null unless this server is joining an existing cluster. */
  readonly joinTarget: JoinTarget | null
}

/** Loads the CAs from the disk, another server or the datastore, or generates new CAs. */
async function prepared(settings: ServerSettings): Promise<Prepared> {
  const { directory, datastore, server } = settings
  const saved = savedAuthorities(directory)
  const token = settings.token || savedToken(directory)
  try {
    if (isInitialised(settings)) {
      log('info', 'Managed etcd cluster bootstrap already complete and initialized')
      if (!settings.clusterReset) checkBootstrap(settings)
      const isComplete = saved !== null && !Object.values(saved).includes('')
      const authorities = isComplete ? saved : await authoritiesOfCluster(settings)
      return { authorities, password: parseToken(token).password, joinTarget: null }
    }
    // With a server to join, `cluster-init` has no effect.
    if (datastore.endpoint === '' && server !== '') return await joining(settings)
    const password = token === '' ? crypto.randomUUID().replaceAll('-', '') : parseToken(token).password
    if (datastore.endpoint !== '') {
      const kept = await externalClient(settings).get(bootstrapKey(password))
      if (kept !== null)
        return {
          authorities: openBootstrap(password, kept.value).authorities,
          password,
          joinTarget: null,
        }
    }
    if (settings.clusterInit) log('info', 'Managed etcd cluster initializing')
    return { authorities: saved ?? (await makeAuthorities(directory)), password, joinTarget: null }
  } catch (error) {
    throw new Fatal(`starting kubernetes: preparing server: ${goErrorText(error)}`)
  }
}

/** Recovers missing or empty CA files from the local datastore, or else from another server. */
async function authoritiesOfCluster(settings: ServerSettings): Promise<Authorities> {
  const stored = storedAuthorities(settings)
  if (stored !== null) return stored
  if (settings.server === '') throw new Error('no bootstrap data found in datastore')
  return (await joining(settings)).authorities
}

async function joining(settings: ServerSettings): Promise<Prepared> {
  if (settings.token === '') throw new Error('K3S_TOKEN is required to join a cluster')
  const token = parseToken(settings.token)
  const url = settings.server.replace(/\/+$/, '')
  const ca = await authorityAt(url, token)
  log('info', 'Managed etcd cluster not yet initialized')
  const theirs = JSON.parse(
    (await requestAs('server', url, '/v1-k3s/config', ca, token.password)).text,
  ) as Readonly<Record<string, unknown>>
  compareCritical(settings.critical, theirs)
  const authorities = JSON.parse(
    (await requestAs('server', url, '/v1-k3s/server-bootstrap', ca, token.password)).text,
  ) as Authorities
  return { authorities, password: token.password, joinTarget: { url, ca, password: token.password } }
}

function savedToken(directory: string): string {
  const file = join(directory, 'token')
  return existsSync(file) ? readFileSync(file, 'utf8').trim() : ''
}

function checkVersion(settings: ServerSettings): void {
  const file = join(settings.directory, 'fake-version')
  const last = existsSync(file) ? minorOf(readFileSync(file, 'utf8')) : null
  const now = minorOf(buildInfo.version)
  if (last !== null && settings.restorePath === '') {
    if (now < last) throw new Fatal(`fake: these data were served by a later minor than ${buildInfo.version}`)
    if (now > last + 1)
      throw new Fatal(`fake: ${buildInfo.version} leaves out a minor after what had these data`)
  }
  writeSynced(file, buildInfo.version)
}

/** Exits after a delay if `cluster-cidr` has changed, as k3s does when it finds a pod CIDR outside that range. */
async function watchRange({ settings, member }: K3sServerState): Promise<void> {
  const file = join(settings.directory, 'fake-range')
  const range = settings.critical.ClusterIPRange ?? ''
  const first = existsSync(file) ? readFileSync(file, 'utf8') : range
  writeSynced(file, first)
  if (first === range) return
  await sleep(scaled(10_000))
  log(
    'fatal',
    `controller-manager exited: failed to mark cidr[${first}] as occupied for node: cidr ${first} is out the range of cluster cidr ${range}`,
  )
  await member?.end()
  process.exit(1)
}

/** @returns the client certificate for etcd */
async function writeCertificates(settings: ServerSettings, authorities: Authorities): Promise<CertKeyPair> {
  const hosts = settings.subjects
  const etcd = authorityOf(authorities, 'etcd/server-ca')
  const peer = authorityOf(authorities, 'etcd/peer-ca')
  const both = ['server', 'client'] as const
  const keep = (name: string, authority: CertKeyPair, subject: Subject): Promise<CertKeyPair> =>
    ensureCertificate(join(settings.directory, 'tls', name), authority, subject)
  await keep('etcd/server-client', etcd, { commonName: 'etcd-server', hosts, uses: both })
  await keep('etcd/peer-server-client', peer, { commonName: 'etcd-peer', hosts, uses: both })
  await keep('serving-kube-apiserver', authorityOf(authorities, 'server-ca'), {
    commonName: 'kube-apiserver',
    hosts,
    uses: ['server'],
  })
  await keep('client-admin', authorityOf(authorities, 'client-ca'), {
    commonName: 'system:admin',
    organization: 'system:masters',
    uses: ['client'],
  })
  return keep('etcd/client', etcd, { commonName: 'etcd-client', uses: ['client'] })
}

function assemble(
  settings: ServerSettings,
  stages: K3sStages,
  authorities: Authorities,
  password: string,
  etcdClient: CertKeyPair,
): K3sServerState {
  const { directory, datastore } = settings
  const { crt } = authorityOf(authorities, 'server-ca')
  writePrivate(join(directory, 'token'), `${fullToken(crt, 'server', password)}\n`)
  rmSync(join(directory, 'node-token'), { force: true })
  symlinkSync(join(directory, 'token'), join(directory, 'node-token'))
  const node = settings.agentToken === '' ? password : parseToken(settings.agentToken).password
  writePrivate(join(directory, 'agent-token'), `${fullToken(crt, 'node', node)}\n`)
  const isExternal = datastore.endpoint !== ''
  const member = isExternal
    ? null
    : new EmbeddedEtcd(settings, stages, authorityOf(authorities, 'etcd/server-ca').crt, etcdClient)
  const etcd = member?.client ?? externalClient(settings)
  return {
    settings,
    stages,
    authorities,
    passwords: { server: password, node },
    member,
    etcd,
    objects: new Objects(etcd),
    isApiUp: false,
  }
}

function externalClient({ datastore }: ServerSettings): EtcdGatewayClient {
  const read = (file: string): string => (file === '' ? '' : readFileSync(file, 'utf8'))
  const endpoints = datastore.endpoint.split(',')
  return new EtcdGatewayClient(endpoints, read(datastore.ca), {
    crt: read(datastore.cert),
    key: read(datastore.key),
  })
}

async function listen(state: K3sServerState): Promise<void> {
  const { settings, authorities, stages } = state
  const serving = join(settings.directory, 'tls/serving-kube-apiserver')
  const options = {
    cert: readFileSync(`${serving}.crt`),
    key: readFileSync(`${serving}.key`),
    ca: authorityOf(authorities, 'client-ca').crt,
    requestCert: true,
    rejectUnauthorized: false,
  }
  const server = createServer({ ...options, keepAliveTimeout: 90_000 }, (request, response) => {
    const chunks: Buffer[] = []
    request.on('data', (chunk: Buffer) => chunks.push(chunk))
    request.on('end', async () => {
      const path = new URL(request.url ?? '/', 'https://server').pathname
      const body = Buffer.concat(chunks).toString('utf8')
      const { slowMs } = stages.injected.api
      if (slowMs > 0) await sleep(slowMs)
      const answer = await supervise(state, request, path, body)
        .then(
          (own) =>
            own ?? serveKubernetes(apiOf(state), kubernetesCaller(state, request), request, path, body),
        )
        .catch((error: unknown) => failed(500, 'InternalError', goErrorText(error)))
      await respond(response, answer)
    })
  })
  const host = settings.bindAddress === '' ? '0.0.0.0' : settings.bindAddress
  await new Promise<void>((resolve, reject) => {
    server.once('error', (error) => reject(new Fatal(cannotListen(settings, error))))
    server.listen(settings.port, host, resolve)
  })
}

const apiOf = (state: K3sServerState): ApiState => ({
  stages: state.stages,
  etcd: state.etcd,
  objects: state.objects,
  port: state.settings.port,
  version: buildInfo.version,
  isApiUp: state.isApiUp,
  deleteNode: (name) => state.objects.markForDeletion(name),
})

function kubernetesCaller(state: K3sServerState, request: IncomingMessage): Caller | null {
  // The API server ignores the password if the request has a client certificate.
  const caller = certified(request) ?? callerOf(request, state.passwords)
  return caller === 'wrong' ? null : caller
}

function cannotListen({ bindAddress, port }: ServerSettings, error: Error): string {
  const why =
    'code' in error && error.code === 'EADDRINUSE'
      ? 'address already in use'
      : 'cannot assign requested address'
  return `starting kubernetes: preparing server: init cluster datastore and https: listen tcp ${bindAddress}:${port}: bind: ${why}`
}

async function writeKubeconfig(settings: ServerSettings, authorities: Authorities): Promise<void> {
  const { kubeconfig, kubeconfigMode, directory, port } = settings
  const base64 = (text: string): string => Buffer.from(text).toString('base64')
  const read = (name: string): string => base64(readFileSync(join(directory, 'tls', name), 'utf8'))
  const text = [
    'apiVersion: v1',
    'clusters:',
    '- cluster:',
    `    certificate-authority-data: ${base64(authorityOf(authorities, 'server-ca').crt)}`,
    `    server: https://127.0.0.1:${port}`,
    '  name: default',
    'contexts:',
    '- context:',
    '    cluster: default',
    '    user: default',
    '  name: default',
    'current-context: default',
    'kind: Config',
    'users:',
    '- name: default',
    '  user:',
    `    client-certificate-data: ${read('client-admin.crt')}`,
    `    client-key-data: ${read('client-admin.key')}`,
    '',
  ].join('\n')
  mkdirSync(dirname(kubeconfig), { recursive: true })
  rmSync(kubeconfig, { force: true })
  writeFileSync(kubeconfig, text, { mode: kubeconfigMode })
  writePrivate(join(directory, 'cred/admin.kubeconfig'), text)
  log('info', `Wrote kubeconfig ${kubeconfig}`)
}

async function untilVoter({ member, etcd }: K3sServerState): Promise<void> {
  for (;;) {
    try {
      if (member === null) await etcd.get('/registry/health')
      else await member.test()
      log('info', 'etcd data store connection OK')
      return
    } catch (error) {
      log('info', `Failed to test data store connection: ${goErrorText(error)}`)
    }
    await sleep(scaled(5_000))
  }
}

/** After a cluster reset, restores the CAs from the datastore. The CAs on disk may belong to another cluster. */
async function takeBootstrap(state: K3sServerState): Promise<void> {
  const { etcd, passwords, settings } = state
  await checkToken(state)
  const kept = await etcd.get(bootstrapKey(passwords.server))
  if (kept === null) return
  log('info', 'Cluster reset: backing up certificates directory')
  log('warning', 'Updating bootstrap data on disk from datastore')
  saveAuthorities(settings.directory, openBootstrap(passwords.server, kept.value).authorities)
  recordBootstrap(state)
}

async function checkToken({ etcd, passwords }: K3sServerState): Promise<void> {
  const kept = await etcd.list('/bootstrap/')
  if (kept.length === 0 || kept.some(({ key }) => key === bootstrapKey(passwords.server))) return
  throw new Fatal(
    'starting kubernetes: preparing server: failed to reconcile with temporary etcd: bootstrap data already found and encrypted with different token',
  )
}

function endOnSignals({ member }: K3sServerState): void {
  for (const signal of ['SIGTERM', 'SIGINT'] as const) {
    process.once(signal, () => {
      log('info', `Shutdown request received: received signal ${signal}`)
      void (member?.end() ?? Promise.resolve()).then(() => process.exit(0))
    })
  }
}
