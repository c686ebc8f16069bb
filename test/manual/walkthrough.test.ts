/**
 * Follows the manual as a user would, starting with the tutorial's first command. script.ts extracts the commands from
 * the Markdown. The tests build on each other.
 */
import { constants, globSync, readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { execa } from 'execa'
import { afterAll, afterEach, beforeAll, beforeEach, expect, it } from 'vitest'
import { installMissing } from '../../lab/machines/packages.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import { until } from '../../lab/machines/until.ts'
import { type DebianMachine, HOME } from '../../lab/manual/debian-machine.ts'
import { type DocCommand, fillPlaceholders, shownOutput } from '../../lab/manual/pages.ts'
import { atLeast } from '../defined.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'
import { itNeeds, testedK3s } from '../k3s/tested-program.ts'
import { BLOCKS, COMMANDS, FILES, TESTED } from './script.ts'
import { ROOT, Shop } from './shop.ts'
import { appManifest, type Releases, RUNS_PODS, supply } from './supplies.ts'

/** An unused address on the machines' LAN. */
const ADDRESS = '10.77.0.100'
const AT_ADDRESS = { fill: { '192.0.2.10': ADDRESS } }
const KUBECONFIG = 'shop-12.yaml'
const BACKUP_FOLDER = '/mnt/usb/backups'

let shop: Shop
let releases: Releases
let laptop: DebianMachine
let rack1: DebianMachine
let rack2: DebianMachine
let rack3: DebianMachine
let rack4: DebianMachine
let debianPackage: string

/** The expected state of the cluster after the steps so far. */
const expected = {
  servers: [] as DebianMachine[],
  agents: [] as DebianMachine[],
  version: '',
  greeting: null as string | null,
}

beforeAll(async () => {
  const log = (line: string) => process.stderr.write(`${line}\n`)
  await installMissing('lab', log)
  if (testedK3s.binary !== null) await installMissing('pods', log)
  log(`k3s is ${testedK3s.binary ?? 'the fake'}; dist/manual gets a transcript, and the machines’ journals`)
  shop = await Shop.open()
  ;[rack1, rack2, rack3, rack4] = shop.racks
  laptop = shop.laptop
  releases = await supply(shop)
  await shop.offerK3s(releases.first.path, releases.first.version)
})
beforeEach(({ task }) => shop.note(`\n=== ${task.name}`))
afterEach(() => shop?.expectNoFailure())
afterAll(() => shop?.close())

const names = (machines: readonly DebianMachine[]): string[] => machines.map(({ name }) => name).sort()
const members = (): DebianMachine[] => [...expected.servers, ...expected.agents]
const publicKeyIn = (screen: string): string => /^12D3KooW\w+$/m.exec(screen)?.[0] ?? `no key in: ${screen}`
const tokenIn = (screen: string): string => /^muster1\S+$/m.exec(screen)?.[0] ?? `no token in: ${screen}`

async function typeAll(machine: DebianMachine, commands: readonly DocCommand[]): Promise<string> {
  const screens: string[] = []
  for (const command of commands) screens.push(await shop.type(machine, command))
  return screens.join('\n')
}

/** Runs the build command on the host, and returns the path of the Debian package. */
async function buildPackage(command: string): Promise<string> {
  const { stdout } = await execa('sh', ['-c', command], { cwd: ROOT })
  return /^\/.*\.deb$/m.exec(stdout)?.[0] ?? `no package in: ${stdout}`
}

async function install(machine: DebianMachine, token: string): Promise<void> {
  machine.write('my-cluster.yaml', fillPlaceholders(FILES.tokenOnly, { 'muster1…': token }))
  machine.receive(debianPackage, basename(debianPackage))
  await typeAll(machine, BLOCKS.install)
}

/** Creates a kubeconfig on the first server, copies it to the laptop, and returns the terminal output. */
async function getKubeconfig(): Promise<string> {
  const screen = await typeAll(rack1, BLOCKS.getKubeconfig)
  laptop.receive(rack1.outside(join(HOME, KUBECONFIG)), KUBECONFIG)
  return screen
}

const kubectl = (words: string): Promise<string> =>
  shop.shell(laptop, `cd ${HOME} && ./k3s kubectl --kubeconfig ${KUBECONFIG} ${words}`)

const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps'

/** Returns the data of each ConfigMap, by name. */
async function configMaps(): Promise<Record<string, unknown>> {
  const { items } = JSON.parse(await kubectl(`get --raw ${CONFIG_MAPS}`))
  return Object.fromEntries(
    items.map((map: { metadata: { name: string }; data: unknown }) => [map.metadata.name, map.data]),
  )
}

/** Creates a ConfigMap through the Kubernetes API, without muster. */
async function writeConfigMap(name: string): Promise<void> {
  const administrator = '--cacert server-ca.crt --cert client-admin.crt --key client-admin.key'
  const post = `-H content-type:application/json --data-binary @- https://127.0.0.1:6443${CONFIG_MAPS}`
  const script = `cd /var/lib/rancher/k3s/server/tls && curl -fsS ${administrator} ${post}`
  await shop.shell(rack1, script, JSON.stringify({ metadata: { name }, data: { name } }))
}

/** Checks the cluster's health in each machine's status, with kubectl, and with requests to the app. */
async function expectHealthy(): Promise<void> {
  await shop.eventually('every machine reports no problem', async () => {
    for (const machine of members()) {
      const { self, cluster, nodes, distribution, problems, act } = await shop.status(machine)
      expect({
        on: machine.name,
        problems: problems.filter(({ severity }) => severity !== 'info').map(({ message }) => message),
        stage: self.stage,
        state: cluster.state,
        act,
        nodes: nodes
          .map(({ name, role, stage, alive }) => `${name} ${role} ${alive ? stage : 'silent'}`)
          .sort(),
        voters: distribution.members
          .flatMap(({ name, voter, healthy }) => (voter && healthy ? name : []))
          .sort(),
      }).toEqual({
        on: machine.name,
        problems: [],
        stage: 'ready',
        state: 'formed',
        act: null,
        nodes: [
          ...names(expected.servers).map((name) => `${name} server ready`),
          ...names(expected.agents).map((name) => `${name} agent ready`),
        ].sort(),
        voters: names(expected.servers),
      })
    }
  })
  await shop.eventually('kubectl on the laptop sees every node ready', async () => {
    const rows = (await kubectl('get nodes')).split('\n').slice(1)
    const seen = rows.map((row) => row.split(/\s+/)).map((cells) => `${cells[0]} ${cells[1]} ${cells.at(-1)}`)
    expect(seen.sort().join()).toBe(
      names(members())
        .map((name) => `${name} Ready ${expected.version}`)
        .join(),
    )
  })
  if (expected.greeting !== null) await expectApp(expected.greeting)
}

async function expectApp(greeting: string): Promise<void> {
  await shop.eventually('Kubernetes has the app', async () =>
    expect((await configMaps()).shop).toEqual({ greeting }),
  )
  if (!RUNS_PODS) return
  await shop.eventually('the app answers the laptop at the shared address', async () => {
    const each = `for try in 1 2 3 4 5; do curl -sS --max-time 2 http://${ADDRESS}; done | uniq`
    expect(await shop.shell(laptop, each)).toBe(greeting)
  })
  expect(await shop.type(laptop, COMMANDS.askApp, AT_ADDRESS)).toBe(greeting)
}

function updateApp(server: DebianMachine, greeting: string): Promise<string> {
  expected.greeting = greeting
  server.write('shop.yaml', appManifest(greeting))
  return shop.typeAsRoot(server, COMMANDS.updateApp)
}

/**
 * Repeats a command until its output passes `check`, because other machines learn of a change a moment after the
 * cluster has committed it. If the command itself fails, the test fails at once.
 */
async function expectOutputSoon(
  machine: DebianMachine,
  command: DocCommand,
  check: (output: string) => void,
): Promise<void> {
  const failed = new AbortController()
  const attempt = async (): Promise<true> => {
    await shop.typeAsRoot(machine, command).then(check, (error: unknown) => failed.abort(error))
    return true
  }
  await until(`the output of ${command.text}`, attempt, { timeoutMs: TIMEOUT_MS, everyMs: 1_000 })
  failed.signal.throwIfAborted()
}

const watchRollout = (): Promise<string> => shop.typeAsRoot(rack1, COMMANDS.watchRollout)

/** Returns the systemd invocation ID of k3s on each machine, which changes at a restart. */
const k3sStarts = (): Promise<string[]> =>
  Promise.all(members().map((machine) => shop.shell(machine, 'systemctl show -P InvocationID k3s k3s-agent')))

let token: string

it('a user who follows the manual can build muster’s Debian package and generate a network token on a laptop', async () => {
  const [first, ...others] = atLeast(1, BLOCKS.onLaptop)
  // Only the build runs on the host, which has the checkout. The installation runs on the simulated laptop.
  const [build = '', ...rest] = first.text.split(' && ')
  debianPackage = fileIn(process.env, 'MUSTER_DEB', constants.R_OK) ?? (await buildPackage(build))
  laptop.receive(debianPackage, `dist/${basename(debianPackage)}`)
  laptop.receive(releases.first.path, 'k3s')
  await shop.type(laptop, first, { fill: { [first.text]: rest.join(' && ') } })
  token = tokenIn(await typeAll(laptop, others))
  expect((await laptop.run(['systemctl', 'is-active', 'muster'])).stdout).toBe('inactive')
  expect(await shop.type(laptop, COMMANDS.help, { fill: { COMMAND: 'status' } })).toContain(
    'Usage: muster status',
  )
})

it('a user who follows the manual can form a three-machine cluster from only a network token, and reach the cluster with kubectl', async () => {
  expected.servers = [rack1, rack2, rack3]
  expected.version = releases.first.version
  await Promise.all(expected.servers.map((rack) => install(rack, token)))
  expect(await getKubeconfig()).toMatch(/^NAME +STATUS .*\nrack-\d /m)
  expect(await shop.shell(rack1, `stat -c %a ${HOME}/${KUBECONFIG}`)).toBe('600')
  await expectHealthy()
  const status = await shop.typeAsRoot(rack2, COMMANDS.status)
  expect(status).toMatch(
    /^shop-12: formed, 3 of 3 machines, leader rack-\d; this machine rack-2 .* is ready$/m,
  )
  expect(status).toContain(`k3s ${expected.version}, healthy: rack-`)
})

it('a user who follows the manual can set a shared address and reach the Kubernetes API at that address', async () => {
  await shop.type(rack1, COMMANDS.setAddress, AT_ADDRESS)
  await shop.eventually('the address answers', () => shop.shell(laptop, `ping -c 1 -W 1 ${ADDRESS}`))
  await getKubeconfig()
  expect(readFileSync(laptop.outside(join(HOME, KUBECONFIG)), 'utf8')).toContain(`https://${ADDRESS}:6443`)
  await expectHealthy()
})

it('a user who follows the manual can deploy an app, which `muster app list` then shows as "applied"', async () => {
  const offer = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: offer, namespace: default}\ndata: {a: b}\n'
  expected.greeting = 'welcome'
  rack1.write('shop.yaml', `${appManifest(expected.greeting)}---\n${offer}`)
  await shop.type(rack1, COMMANDS.applyApp)
  expect(await configMaps()).toMatchObject({ shop: { greeting: 'welcome' }, offer: { a: 'b' } })
  await expectOutputSoon(rack2, COMMANDS.listApps, (output) => expect(output).toMatch(/^shop .*\bapplied\b/m))
  await expectHealthy()
})

it('a user who follows the manual is asked for confirmation before an app update deletes objects', async () => {
  const starts = await k3sStarts()
  expect(await updateApp(rack2, 'new-prices')).toMatch(/offer[\s\S]*\[y\/N\]/)
  await expectHealthy()
  expect(await configMaps()).not.toHaveProperty('offer')
  expect(await k3sStarts()).toEqual(starts)
})

it('a user who follows the manual views an app’s history and manifest, and rolls back its last update', async () => {
  await updateApp(rack2, 'typo')
  await expectOutputSoon(rack2, COMMANDS.appHistory, (output) => expect(output).toMatch(/^3 /m))
  expect(await shop.typeAsRoot(rack2, COMMANDS.showApp)).toContain('greeting: typo')
  await shop.typeAsRoot(rack2, COMMANDS.rollBackApp)
  expected.greeting = 'new-prices'
  await expectHealthy()
})

it('a user who follows the manual can add an agent with a pinned token', async () => {
  const pinned = tokenIn(await shop.typeAsRoot(rack2, COMMANDS.pin))
  expect(pinned).not.toBe(token)
  await install(rack4, pinned)
  expected.agents = [rack4]
  await expectHealthy()
  expect(await shop.typeAsRoot(rack1, COMMANDS.listNodes)).toMatch(/^rack-4 .*\bagent\b/m)
  await shop.typeAsRoot(rack1, COMMANDS.approve, { fill: { NAME: rack4.name } })
})

it('a user who follows the manual changes a muster setting without restarting k3s', async () => {
  const starts = await k3sStarts()
  await shop.typeAsRoot(rack3, COMMANDS.set, { fill: { KEY: 'replace_after', VALUE: '30m' } })
  await expectHealthy()
  await shop.typeAsRoot(rack2, COMMANDS.setFailover, { fill: { 'after 6s': 'after 8s' } })
  await shop.eventually('a third server has both', async () => {
    const settings = await shop.shell(rack1, 'muster config print --plan')
    expect(settings).toContain('replace_after: 1800s')
    expect(settings).toContain('failover_after: 8s')
  })
  expect(await k3sStarts()).toEqual(starts)
})

it('a user who follows the manual can roll back a change of the k3s arguments without undoing an app update made after that change', async () => {
  const hasArgument = async (rack: DebianMachine): Promise<boolean> =>
    (await shop.shell(rack, 'systemctl cat k3s; cat /etc/rancher/k3s/config.yaml')).includes('traefik')
  expect(await shop.type(rack1, COMMANDS.addArgument)).toContain(shownOutput(COMMANDS.addArgument))
  await watchRollout()
  expect(await Promise.all(expected.servers.map(hasArgument))).toEqual([true, true, true])
  await updateApp(rack3, 'open-on-sundays')
  await shop.typeAsRoot(rack1, COMMANDS.rollBack)
  await watchRollout()
  expect(await Promise.all(expected.servers.map(hasArgument))).toEqual([false, false, false])
  await expectHealthy()
})

it('a user who follows the manual finds a finished rollout among the events', async () => {
  await expectOutputSoon(rack1, COMMANDS.events, (output) => expect(output).toContain('rollout'))
})

itNeeds(
  ['versions'],
  'a user who follows the manual can upgrade k3s from a local file, even if the rollout is paused and resumed',
  async () => {
    if (releases.next === null) throw new Error('there is no next release')
    rack1.receive(releases.next.path, 'k3s')
    await shop.typeAsRoot(rack1, COMMANDS.upgrade)
    await shop.typeAsRoot(rack1, COMMANDS.pause)
    expect(await shop.typeAsRoot(rack1, COMMANDS.showRollout)).toContain('paused')
    await shop.typeAsRoot(rack1, COMMANDS.resume)
    await watchRollout()
    expected.version = releases.next.version
    await expectHealthy()
  },
)

it('a user who follows the manual has a healthy cluster again after rebooting the server that has the shared address', async () => {
  const holder = (await shop.status(rack1)).cluster.address?.holder
  const rack = expected.servers.find(({ name }) => name === holder)
  if (rack === undefined) throw new Error(`the address is at ${holder}`)
  await shop.typeAsRoot(rack, COMMANDS.reboot, { isCutOff: true })
  await rack.untilBooted(2, TIMEOUT_MS)
  await expectHealthy()
})

it('a user who follows the manual can update the OS packages of all machines, and only a machine with /run/reboot-required reboots', async () => {
  const boots = members().map((rack) => rack.boots + (rack === rack2 ? 1 : 0))
  await shop.shell(rack2, 'touch /run/reboot-required')
  await shop.typeAsRoot(rack1, COMMANDS.updatePackages)
  await watchRollout()
  expect(members().map((rack) => rack.boots)).toEqual(boots)
  await expectHealthy()
  await expectOutputSoon(rack3, COMMANDS.history, (output) => expect(output).toContain('weekly updates'))
})

it('a user who follows the manual restarts muster with a changed configuration file, without restarting k3s', async () => {
  const starts = await k3sStarts()
  const added = [FILES.backupFolder, FILES.remote]
    .map((file) => fillPlaceholders(file, { 'muster:\n': '' }))
    .join('')
  for (const rack of expected.servers) {
    await shop.shell(rack, `mkdir -p ${BACKUP_FOLDER} && cat >>/etc/muster/muster.yaml`, added)
    await shop.typeAsRoot(rack, COMMANDS.restartMuster)
  }
  await expectHealthy()
  expect(await k3sStarts()).toEqual(starts)
})

it('a user who follows the manual restores a snapshot, after which a ConfigMap from before the snapshot exists and a later ConfigMap is gone', async () => {
  await writeConfigMap('before')
  let name = ''
  for (const command of BLOCKS.backUpAndRestore) {
    if (command.text.includes('NAME')) {
      await writeConfigMap('since')
      await shop.typeAsRoot(rack1, command, { fill: { NAME: name } })
    } else {
      const screen = await shop.typeAsRoot(rack1, command)
      name ||= /shop-12-\d+-\d+-\w+/.exec(screen)?.[0] ?? 'a name'
      expect(screen).toContain(name)
    }
  }
  expect(globSync(`${name}*`, { cwd: rack1.outside(BACKUP_FOLDER) })).not.toEqual([])
  await shop.typeAsRoot(rack1, COMMANDS.waitForRestore)
  await shop.eventually('the later object is gone', async () =>
    expect(await configMaps()).not.toHaveProperty('since'),
  )
  await expectHealthy()
  expect(await configMaps()).toHaveProperty('before')
})

it('a user who follows the manual can manage the cluster from a laptop with an operator key', async () => {
  const key = publicKeyIn(await shop.type(laptop, COMMANDS.newKey))
  for (const command of BLOCKS.allowKey)
    await shop.type(rack1, command, command.text.includes('…') ? { fill: { '12D3KooW…': key } } : {})
  const first = { '192.0.2.11': rack1.address }
  await shop.type(laptop, COMMANDS.addContext, { fill: { ...first, '192.0.2.12': rack2.address } })
  expect(await shop.type(laptop, COMMANDS.sites)).toMatch(/^shop-12 +formed /m)
  const kubeconfig = await shop.type(laptop, COMMANDS.remoteKubeconfig, { fill: first })
  expect(kubeconfig).toContain(`https://${rack1.address}:6443`)
  await shop.type(laptop, COMMANDS.useContext)
  expect(await shop.type(laptop, COMMANDS.status)).toContain('shop-12: formed, 4 of 4 machines')
})

it('a user who follows the manual can grant a colleague remote access by adding the colleague’s key, and end that access by removing the key', async () => {
  // root on the laptop acts as the colleague, because it has its own contexts.
  const key = publicKeyIn(await shop.shell(laptop, `muster operator new ${HOME}/key.pem`))
  await shop.type(laptop, COMMANDS.authorizeColleague, { fill: { PUBLIC_KEY: key } })
  const [, id = ''] = /^rack-1 server (\w+)$/m.exec(await shop.type(laptop, COMMANDS.listServerIds)) ?? []
  const fill = { '192.0.2.11': rack1.address, SERVER_ID: id }
  await shop.eventually('rack-1 accepts the key', () =>
    shop.typeAsRoot(laptop, COMMANDS.addColleagueContext, { fill }),
  )
  expect(await shop.typeAsRoot(laptop, COMMANDS.sites)).toMatch(/^shop-12 +formed /m)
  await shop.typeAsRoot(rack1, COMMANDS.removeKey, { fill: { KEY: key } })
  await expectOutputSoon(laptop, COMMANDS.sites, (output) => expect(output).not.toMatch(/^shop-12 +formed /m))
})

it('a user who follows the manual starts the rendezvous service, and finds the rendezvous address in the service’s log', async () => {
  const [start, showLog] = atLeast(2, BLOCKS.runRendezvous)
  await shop.typeAsRoot(laptop, start)
  await shop.eventually('its log has its address', async () =>
    expect(await shop.typeAsRoot(laptop, showLog)).toContain(`/ip4/${laptop.address}/tcp/4001/p2p/12D3KooW`),
  )
  await shop.shell(laptop, 'systemctl disable --now muster-rendezvous')
})

it('a user who follows the manual can run the diagnostic commands, and gets a support archive that does not contain the network token', async () => {
  expect(await shop.typeAsRoot(rack4, COMMANDS.doctor)).not.toMatch(/^no /m)
  expect(await shop.typeAsRoot(rack1, COMMANDS.logs, { fill: { NODE: rack4.name } })).toMatch(/\bready\b/)
  await shop.typeAsRoot(rack1, COMMANDS.support)
  const files = await shop.shell(rack1, `tar -tf ${HOME}/muster-support-*`)
  for (const { name } of members()) expect(files).toContain(name)
  expect(await shop.shell(rack1, `tar -xOf ${HOME}/muster-support-*`)).not.toContain(token)
})

it('a user who follows the manual compacts and defragments etcd on a server', async () => {
  expect(await shop.typeInOneShell(rack2, BLOCKS.shrinkDatastore)).toMatch(
    /compacted revision \d+\nFinished defrag/,
  )
  await expectHealthy()
})

it('a user who follows the manual promotes an agent to a server, and demotes it again', async () => {
  await shop.typeAsRoot(rack1, COMMANDS.promote, { fill: { NAME: rack4.name } })
  Object.assign(expected, { servers: [rack1, rack2, rack3, rack4], agents: [] })
  await expectHealthy()
  await shop.typeAsRoot(rack1, COMMANDS.demote, { fill: { NAME: rack4.name } })
  Object.assign(expected, { servers: [rack1, rack2, rack3], agents: [rack4] })
  await expectHealthy()
})

it('a user who follows the manual can use `node replace` to give a wiped and rejoined machine its previous node name', async () => {
  const before = (await shop.status(rack4)).self.id
  // Stop the daemon first. A running daemon would leave the cluster, which frees the name automatically.
  await shop.shell(rack4, 'systemctl stop muster; muster reset --yes; rm -r /etc/rancher/node')
  await shop.typeAsRoot(rack4, COMMANDS.startMuster)
  let newcomer = ''
  await shop.eventually('it is a new agent', async () => {
    const { self } = await shop.status(rack4)
    expect([self.role, self.stage, self.id === before]).toEqual(['agent', 'ready', false])
    newcomer = self.name
  })
  await shop.typeAsRoot(rack1, COMMANDS.replace, { fill: { OLD: rack4.name, NEW: newcomer } })
  await expectHealthy()
})

it('a user who follows the manual removes an agent and uninstalls muster there, which leaves no muster or k3s files or processes', async () => {
  const [onServer, ...onMachine] = atLeast(1, BLOCKS.remove)
  await shop.typeAsRoot(rack1, onServer)
  expected.agents = []
  const { boots } = rack4
  for (const command of onMachine) {
    if (command.text.startsWith('rm ') && rack4.boots === boots) {
      await rack4.run(['reboot'])
      await rack4.untilBooted(boots + 1, TIMEOUT_MS)
    }
    await shop.typeAsRoot(rack4, command)
  }
  const left =
    "find /etc /usr/bin /usr/local /usr/lib/systemd /var -iname '*muster*' -o -name 'k3s*'; pgrep -l 'muster|k3s' || true"
  expect(await shop.shell(rack4, left)).toBe('')
  await expectHealthy()
})

it('a user who follows the manual removes an app, which deletes its objects', async () => {
  await shop.typeAsRoot(rack3, COMMANDS.removeApp)
  expected.greeting = null
  await shop.eventually('its objects are gone', async () =>
    expect(await configMaps()).not.toHaveProperty('shop'),
  )
  await expectOutputSoon(rack1, COMMANDS.listApps, (output) => expect(output).not.toMatch(/^shop /m))
  await expectHealthy()
})

it('the manual’s end-to-end test runs every documented command that is listed as tested, unless the test environment cannot support the command', () => {
  const { askApp, upgrade, pause, showRollout, resume } = COMMANDS
  const leftOut = [
    ...(RUNS_PODS ? [] : [askApp]),
    ...(releases.next === null ? [upgrade, pause, showRollout, resume] : []),
  ]
  expect(new Set(TESTED.filter((command) => !shop.commandsRun.has(command)))).toEqual(new Set(leftOut))
})
