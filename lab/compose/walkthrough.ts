/** Runs the commands of docs/compose.md in order, and checks the documented results. */
import assert from 'node:assert/strict'
import { statSync, writeFileSync } from 'node:fs'
import { loadavg } from 'node:os'
import { join } from 'node:path'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { until } from '../machines/until.ts'
import { block, commandsIn } from '../manual/pages.ts'
import type { Checks } from './checks.ts'
import { type Clone, PAGE, PROJECT } from './clone.ts'

export interface ScenarioOptions {
  /** Limits fault injection to killing the leader. */
  readonly isShort: boolean
  readonly hasPods: boolean
}

type Claim = readonly [string, () => Promise<unknown>]

const SERVERS = ['node-1', 'node-2', 'node-3']
const AGENTS = ['node-4', 'node-5']
const OUTAGE_MAX_MS = 15_000
const WAITING = { timeoutMs: 300_000, everyMs: 2_000 }

export async function runWalkthrough(checks: Checks, clone: Clone, options: ScenarioOptions): Promise<void> {
  const scenario = new Scenario(clone, options)
  const more: Claim[] = [
    ['k3s was downloaded once', () => scenario.downloadedOnce()],
    ['a disconnected machine changes nothing, and rejoins', () => scenario.pullCable()],
    ['a dead server is replaced under its name', () => scenario.replace()],
    ['two more machines join as agents', () => scenario.addTwo()],
  ]
  const claims: Claim[] = [
    ['one command builds the image, and ends when the shop answers', () => scenario.up()],
    ['three servers have the names of their services, and no problems', () => scenario.hasNoWarning()],
    ['kubectl works from the host', () => scenario.useKubectl()],
    ['the dashboard opens from the host, in one browser only', () => scenario.openPage()],
    [
      'shop, kubectl and dashboard survive the loss of the leader, which rejoins',
      () => scenario.killLeader(),
    ],
    ...(options.isShort ? [] : more),
    ['the token is in no log, image or setting of a container', () => scenario.keepsToken()],
    ['down keeps the cluster and its data', () => scenario.downAndUp()],
    ['missing memory and capabilities are reported clearly', () => scenario.refuses()],
    ['the shop answered again within 15 s of the kill', () => scenario.answeredInTime()],
  ]
  let holds = true
  // Each step builds on the one before.
  for (const [name, runScenario] of claims) holds &&= await checks.check(name, runScenario)
  if (!holds) console.log(await scenario.describe())
  await checks.check('down --volumes leaves nothing', () => scenario.leavesNothing())
  if (holds && !options.isShort)
    await checks.check('every documented command was run', async () => {
      const left = commandsIn(PAGE).filter(
        ({ place, text }) => place === 'block' && !clone.commandsRun.has(text),
      )
      assert.deepEqual(left, [])
    })
}

const seconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`
const identities = ({ cluster, nodes }: StatusDocument): string[] =>
  nodes.map(({ id, name, address }) => `${cluster.id} ${id} ${name} ${address}`).sort()

class Scenario {
  readonly #clone: Clone
  readonly #options: ScenarioOptions
  #agents: readonly string[] = []
  #pageAddress = ''
  #outageMs = Number.NaN

  constructor(clone: Clone, options: ScenarioOptions) {
    this.#clone = clone
    this.#options = options
  }

  async up(): Promise<string> {
    const clone = this.#clone
    const ended = new AbortController()
    let answeredAt: number | undefined
    void until('the shop answers', () => this.#shopAnswers(), {
      timeoutMs: Infinity,
      everyMs: 1_000,
      signal: ended.signal,
    }).then(
      () => {
        answeredAt = Date.now()
      },
      () => undefined,
    )
    await clone.type('docker compose up --wait').finally(() => ended.abort())
    const endedAt = Date.now()
    assert(await this.#shopAnswers(), 'the shop does not answer')
    // Compose creates the network right after the build, so the network's timestamp marks the end of the build.
    const created = await clone.run(
      'docker',
      'network',
      'inspect',
      '--format',
      '{{json .Created}}',
      `${PROJECT}_default`,
    )
    const builtAt = Date.parse(JSON.parse(created))
    const names = [...SERVERS, 'laptop'].map((name) => `${PROJECT}-${name}-1`)
    const memory = await clone.run('docker', 'stats', '--no-stream', '--format', '{{.MemUsage}}', ...names)
    return [
      `first answer ${seconds((answeredAt ?? endedAt) - builtAt)} after the build`,
      `end after ${seconds(endedAt - builtAt)}`,
      `load ${loadavg()[0]?.toFixed(1)}`,
      `memory ${memory.match(/^\S+/gm)?.join(' + ')}`,
    ].join(', ')
  }

  async hasNoWarning(): Promise<void> {
    await this.#untilHealthy()
    for (const name of SERVERS)
      await until(
        `${name} has no problem`,
        async () => {
          const { self, problems } = await this.#clone.status(name)
          assert.deepEqual({ name: self.name, problems }, { name, problems: [] })
          return true
        },
        { ...WAITING, timeoutMs: 60_000 },
      )
    await until(
      'no app is at risk',
      async () => {
        const { stdout } = await this.#clone.type('docker compose exec laptop muster status')
        assert.match(stdout, /formed, 3 of 3 machines, leader node-\d/)
        // The machines see the host's disk, which may be too full to pre-pull images.
        const isDiskFull = stdout.includes('muster pre-pulls no images')
        const shown = isDiskFull
          ? stdout.replace(/^.*(images are missing on|pre-pulls no images).*$/gm, '')
          : stdout
        assert.doesNotMatch(shown, /^(not up|at risk|no answer) /m)
        return true
      },
      WAITING,
    )
  }

  async useKubectl(): Promise<void> {
    const clone = this.#clone
    await clone.type('docker compose cp')
    assert.equal(statSync(join(clone.directory, 'kubeconfig')).mode & 0o077, 0)
    for (const typed of ['kubectl', 'docker compose exec node-1 kubectl']) {
      const { stdout } = await clone.type(typed)
      assert.deepEqual(stdout.match(/^node-\d/gm), SERVERS)
    }
    const kept = {
      apiVersion: 'v1',
      kind: 'ConfigMap',
      metadata: { name: 'kept' },
      data: { order: 'three apples' },
    }
    writeFileSync(join(clone.directory, 'kept.json'), JSON.stringify(kept))
    await clone.kubectl('create', '--validate=false', '--filename', 'kept.json')
    if (!this.#options.hasPods) return
    // Only Docker's name server knows this name.
    await clone.kubectl('exec', 'deploy/shop', '--', 'busybox', 'nslookup', '-type=a', 'laptop.')
  }

  async openPage(): Promise<void> {
    const clone = this.#clone
    // The dashboard uses the machine that answered last. Select the leader, which the next step kills.
    const { nodes, cluster } = await this.#untilHealthy()
    const toLeader = `s/reached: node-./reached: ${nodes.find(({ id }) => id === cluster.leader)?.name}/`
    await clone.run(
      'docker',
      'exec',
      `${PROJECT}-laptop-1`,
      'sed',
      '-i',
      toLeader,
      '/root/.config/muster/contexts.yaml',
    )
    const page = clone.type('docker compose exec laptop muster dashboard')
    let printed = ''
    page.stdout.on('data', (chunk) => {
      printed += chunk
    })
    // The dashboard command runs until `docker compose down` ends it.
    page.catch((error) => {
      printed += error
    })
    const address = await until('the dashboard prints its URL', () => /^(http\S+)\n/.exec(printed)?.[1], {
      describe: () => printed,
    })
    const opened = await clone.curl('--cookie-jar', 'cookies', address)
    this.#pageAddress = new URL(/href="([^"]+)"/.exec(opened)?.[1] ?? '', address).href
    assert.match(await this.#page(), /node-3/)
    for (const stranger of [address, this.#pageAddress])
      await assert.rejects(clone.curl(stranger), /error: 403/)
  }

  async killLeader(): Promise<string> {
    const clone = this.#clone
    const before = await this.#untilHealthy()
    const leader = before.nodes.find(({ id }) => id === before.cluster.leader)?.name ?? ''
    await clone.type('docker compose kill', { 'node-1': leader })
    this.#outageMs = await this.#outage()
    await this.#survivesLossOf(leader)
    await clone.type('docker compose start', { 'node-1': leader })
    assert.deepEqual(identities(await this.#untilHealthy()), identities(before))
    return `${leader}, the shop's last failure after ${seconds(this.#outageMs)}`
  }

  async answeredInTime(): Promise<boolean> {
    return this.#outageMs <= OUTAGE_MAX_MS
  }

  async pullCable(): Promise<string> {
    const clone = this.#clone
    const before = await this.#untilHealthy()
    await clone.type('docker network disconnect')
    const outage = await this.#outage()
    await this.#survivesLossOf('node-2')
    await until(
      'node-2 has no leader',
      async () => /no leader/.test((await clone.type('docker compose exec node-2')).stdout),
      WAITING,
    )
    await clone.type('docker network connect')
    assert.deepEqual(identities(await this.#untilHealthy()), identities(before))
    return `the shop's last failure after ${seconds(outage)}`
  }

  async replace(): Promise<void> {
    const before = identities(await this.#untilHealthy())
    for (const { text } of block(PAGE, 'docker compose rm')) await this.#clone.type(text)
    const after = identities(await this.#untilHealthy())
    assert.equal(after.filter((each) => !before.includes(each)).length, 1)
  }

  async addTwo(): Promise<void> {
    await this.#clone.type('docker compose up --wait --scale')
    this.#agents = AGENTS
    await this.#untilHealthy()
    assert.deepEqual((await this.#clone.kubectl('get', 'nodes')).match(/^node-\d/gm), [...SERVERS, ...AGENTS])
  }

  async keepsToken(): Promise<void> {
    const clone = this.#clone
    const token = await clone.exec('node-1', 'cat', '/mnt/token/token')
    assert(token.startsWith('muster1'))
    const containers = (await clone.compose('ps', '--quiet')).split('\n')
    assert(!(await clone.compose('logs')).includes(token), 'it is in a log')
    assert(
      !(await clone.run('docker', 'inspect', 'muster-compose', ...containers)).includes(token),
      'inspect shows it',
    )
    assert.equal(
      await clone.run('docker', 'run', '--rm', '--network=none', 'muster-compose', 'ls', '-A', '/mnt'),
      '',
    )
  }

  /** Counts bytes instead of requests, because a machine may also contact the origin while it waits for a busy peer. */
  async downloadedOnce(): Promise<void> {
    const log = await this.#clone.compose('logs')
    const fetched = [...log.matchAll(/content.fetched name="k3s.* bytes=(\d+) fromOrigin=(\d+)/g)]
    const copies = fetched.reduce((sum, [, bytes, fromOrigin]) => sum + Number(fromOrigin) / Number(bytes), 0)
    assert.equal(Math.round(copies), 1, fetched.join('\n'))
  }

  async downAndUp(): Promise<void> {
    const clone = this.#clone
    const before = await clone.status()
    await clone.type('docker compose down')
    assert.deepEqual(await this.#remains('container', '--all'), [])
    await clone.type(
      this.#agents.length === 0 ? 'docker compose up --wait' : 'docker compose up --wait --scale',
    )
    assert.deepEqual(identities(await this.#untilHealthy()), identities(before))
    assert.match(await clone.kubectl('get', 'configmaps', 'kept', '--output', 'json'), /three apples/)
  }

  async refuses(): Promise<void> {
    const clone = this.#clone
    for (const [change, words] of [
      ['mem_limit: 256m', /256 MiB of memory.*Raise its mem_limit/],
      ['cap_add: !override [NET_ADMIN, SYS_PTRACE]', /lacks the capability SYS_ADMIN. Keep cap_add/],
    ] as const) {
      writeFileSync(join(clone.directory, 'less.yaml'), `services: {node-1: {${change}}}`)
      await assert.rejects(
        clone.compose('--file', 'compose.yaml', '--file', 'less.yaml', 'up', '--wait', '--no-deps', 'node-1'),
      )
      assert.match((await clone.type('docker compose logs')).stdout, words)
    }
  }

  async leavesNothing(): Promise<void> {
    await this.#clone.type('docker compose down --volumes')
    const left = [this.#remains('container', '--all'), this.#remains('network'), this.#remains('volume')]
    assert.deepEqual((await Promise.all(left)).flat(), [])
  }

  async describe(): Promise<string> {
    const clone = this.#clone
    const texts = [
      clone.compose('logs', '--tail', '25'),
      ...SERVERS.map((name) => clone.exec(name, 'muster', 'status')),
      ...(this.#options.hasPods
        ? [clone.exec('node-1', 'kubectl', 'get', 'pods,events', '--all-namespaces')]
        : []),
    ]
    return (await Promise.all(texts.map((text) => text.catch(String)))).join('\n\n')
  }

  async #remains(kind: string, ...flags: string[]): Promise<string[]> {
    const own = `label=com.docker.compose.project=${PROJECT}`
    return (
      (await this.#clone.run('docker', kind, 'ls', '--quiet', '--filter', own, ...flags)).match(/\S+/g) ?? []
    )
  }

  #page(): Promise<string> {
    return this.#clone.curl('--cookie', 'cookies', this.#pageAddress)
  }

  #shopAnswers(): Promise<boolean> {
    return this.#clone.curl('--max-time', '2', 'http://localhost:8080').then(
      (text) => text.includes('Welcome to the shop.'),
      () => false,
    )
  }

  /** Measures the time until the last failed request. One success proves nothing, because most pods are still alive. */
  async #outage(): Promise<number> {
    const start = performance.now()
    const quietMs = this.#options.hasPods ? OUTAGE_MAX_MS : 3_000
    let failedAt = start
    await until(
      'the shop answers every request',
      async () => {
        const sentAt = performance.now()
        if (!(await this.#shopAnswers())) failedAt = sentAt
        return sentAt - failedAt > quietMs
      },
      { ...WAITING, everyMs: 200 },
    )
    return failedAt - start
  }

  async #survivesLossOf(name: string): Promise<void> {
    await until(
      `the others have a leader, and see ${name} as down`,
      async () => {
        const { cluster, nodes } = await this.#clone.status()
        return (
          cluster.leader !== null &&
          nodes.some((node) => node.name === name && !node.alive && node.id !== cluster.leader)
        )
      },
      WAITING,
    )
    await until('kubectl answers', () => this.#clone.kubectl('get', 'nodes'), WAITING)
    // The proxy uses round-robin, so send one request per server.
    for (const _ of SERVERS) await this.#clone.kubectl('get', 'nodes')
    await until(
      `the dashboard shows ${name} as unreachable`,
      async () => /unreachable for \d|not seen yet/.test(await this.#page()),
      WAITING,
    )
  }

  #untilHealthy(): Promise<StatusDocument> {
    const wanted = [
      ...SERVERS.map((name) => `${name} server ready`),
      ...this.#agents.map((name) => `${name} agent ready`),
    ]
    return until(
      'all machines are ready, and the shop answers',
      async () => {
        const status = await this.#clone.status()
        const seen = status.nodes.map(
          ({ name, role, stage, alive }) => `${name} ${role} ${alive ? stage : 'silent'}`,
        )
        assert.deepEqual(seen.sort(), wanted)
        return status.cluster.leader !== null && (await this.#shopAnswers()) && status
      },
      WAITING,
    )
  }
}
