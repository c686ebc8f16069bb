/**
 * Uses `muster dashboard` in a browser, on one server and one agent with the real k3s. The example shop and the till,
 * which has a volume, start on the agent. The tests build on each other.
 */
import { execa } from 'execa'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { ADDRESS } from '../../lab/bench/apps/shop.ts'
import { EXAMPLE_APP, supplyAddOns, TILL_APP, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { type ServedDashboard, serveDashboard } from '../cli/dashboard-client.ts'
import { defined } from '../defined.ts'
import { type Cluster, cachedProgram, createCluster, startAll, statusOf } from '../e2e/cluster.ts'
import { type Browser, expectToFit, startBrowser } from '../features/dashboard/browser.ts'
import { serversOf } from '../k3s/clusters.ts'
import { callApi, K3S_LAB, TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { SOON, succeeds } from '../k3s/volume-checks.ts'

/** Shorter than the drain's own timeout, after which a removal goes ahead. */
const SHOWN_TIMEOUT_MS = 240_000

/** This PodDisruptionBudget allows no eviction, so a drain waits for as long as the test needs. */
const UNMOVABLE_SHOP = EXAMPLE_APP.replace('maxUnavailable: 1', 'maxUnavailable: 0')

const pinnedTo = ({ name }: LabHost, app: string): string =>
  app.replace(/( +)containers:/, `$1nodeSelector: {kubernetes.io/hostname: ${name}}\n$&`)

describeNeeds(['containerd', 'images'], 'in a browser, muster dashboard', () => {
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost
  let dashboard: ServedDashboard
  let browser: Browser

  const muster = (...words: string[]) => succeeds(server.muster(words, { timeoutMs: TIMEOUT_MS }))
  const apply = (name: string, text: string) =>
    muster('app', 'apply', cluster.lab.share(`${name}.yaml`, text), '--yes', '--wait')
  const isCordoned = async (): Promise<boolean> =>
    JSON.parse((await callApi(server, 'GET', `/api/v1/nodes/${agent.name}`)).text).spec.unschedulable === true

  /** Waits until the page's own refresh has brought this text into a part of the page. */
  const untilShown = (part: string, text: RegExp) =>
    expect
      .poll(() => browser.evaluate(`document.querySelector('${part}')?.innerText`), {
        timeout: SHOWN_TIMEOUT_MS,
        interval: 500,
      })
      .toMatch(text)

  async function startRemoval(): Promise<void> {
    await browser.click('remove', '#machines')
    await untilShown(
      '#question',
      new RegExp(`${agent.name} leaves the cluster permanently.*default/till`, 's'),
    )
    await browser.evaluate('document.querySelector("[name=why]").focus()')
    await browser.type('it is too loud')
    await expectToFit(browser, 'real-confirmation')
    await browser.press('Enter')
  }

  beforeAll(async () => {
    cluster = await createCluster({
      ...K3S_LAB,
      name: 'dashboard',
      hosts: 2,
      distribution: 'k3s',
      more: { servers: 1, address: ADDRESS },
      settings: {
        bin: testedK3s.binary,
        args: WITH_ADD_ONS,
        agent: { args: WITH_ADD_ONS.filter((flag) => !flag.startsWith('--disable')) },
      },
    })
    const { hosts } = cluster.lab
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    await startAll(hosts)
    server = defined((await serversOf(cluster, hosts))[0]).host
    agent = defined(hosts.find((host) => host !== server))
    await Promise.all([
      apply('shop', pinnedTo(agent, UNMOVABLE_SHOP)),
      apply('till', pinnedTo(agent, TILL_APP)),
    ])

    const [node, ...program] = (await cachedProgram()).argv
    dashboard = await serveDashboard(
      ['--socket', server.access.socket()],
      async (argv, { stdout, leaving }) => {
        const command = execa(node, [...program, ...argv], { reject: false })
        command.stdout.on('data', (chunk) => stdout?.write(String(chunk)))
        leaving?.addEventListener('abort', () => command.kill('SIGINT'))
        const { exitCode = 1, ...output } = await command
        return { code: exitCode, stdout: output.stdout, stderr: output.stderr }
      },
    )
    browser = await startBrowser()
    await browser.open(dashboard.address())
  })
  afterEach(async ({ task }) => {
    if (task.result?.state === 'fail') console.log(await browser.evaluate('document.body.innerText'))
  })
  afterAll(async () => {
    await browser?.close()
    await dashboard?.stop()
    await cluster?.lab.destroy()
  })

  it('shows the shop and the till as up, with a link at which the shop answers', async () => {
    await untilShown('#apps', /shop up\s+default, 3 of 3 ready\s+http:.*till up\s+default, 1 of 1 ready/s)
    const link = await browser.evaluate<string>('document.querySelector("#apps a").href')
    expect(link).toBe(`http://${ADDRESS}/`)

    const fetchLink = async () => (await agent.exec(['curl', '--silent', '--max-time', '5', link])).stdout
    await expect.poll(fetchLink, SOON).toContain('Welcome to the shop.')
  })

  it('shows the till’s volume with its machine and its last backup', async () => {
    await muster('volume', 'save', 'default/till')
    await untilShown('#volumes', new RegExp(`default/till\\s+on ${agent.name}\\s+\\d+ (s|min) ago\\s+never`))
    await expectToFit(browser, 'real-shop')
  })

  it('backs up the datastore, and shows the backup with its reason in the history', async () => {
    await browser.click('back up the datastore')
    await untilShown('form', /reason/)
    await browser.evaluate('document.querySelector("[name=why]").focus()')
    await browser.type('before the removal')
    await browser.press('Enter')
    await untilShown('main [role=status]', new RegExp(`; on ${server.name}`))

    await browser.click('Back')
    await untilShown('#history', /has a new datastore backup, by .*; before the removal/)
  })

  it('shows what the drain of a removal waits for, and returns the machine to service when the user cancels', async () => {
    await startRemoval()
    await untilShown('main', new RegExp(`the drain of ${agent.name} waits.*shop`))
    await expectToFit(browser, 'real-progress')
    expect(await isCordoned()).toBe(true)

    await browser.click('Back')
    await untilShown('#work', new RegExp(`${agent.name}: drain.*waits.*shop`, 's'))
    await expectToFit(browser, 'real-drain')
    await browser.click('Cancel', '#work')
    await untilShown('main', /the action was cancelled/)

    await expect.poll(isCordoned, SOON).toBe(false)
    expect((await statusOf(server)).nodes.map(({ name }) => name)).toContain(agent.name)
    await browser.click('Back')
  })

  it('cancels the drain of a command in a terminal, which then fails', async () => {
    const removal = server.muster(['node', 'remove', agent.name, '--yes'], { timeoutMs: TIMEOUT_MS })
    await untilShown('#work', new RegExp(`${agent.name}: drain.*waits.*shop`, 's'))

    await browser.click('cancel', '#work')
    await untilShown('main', /Cancels the drain/)
    await browser.evaluate('document.querySelector("form[method=post] button").focus()')
    await browser.press('Enter')
    await untilShown('main', /The drain is cancelled/)

    expect(await removal).toMatchObject({
      exitCode: 1,
      stderr: expect.stringContaining('has cancelled the drain'),
    })
    await expect.poll(isCordoned, SOON).toBe(false)
    await browser.click('Back')
  })

  it('removes the machine once its pods may move, after a last backup of its volume', async () => {
    await apply('shop', EXAMPLE_APP)
    await startRemoval()
    await untilShown(
      'main',
      new RegExp(`has left the cluster.*the last backup of default/till is on ${server.name}`),
    )
    await expectToFit(browser, 'real-result')

    await browser.click('Back')
    await untilShown('#head', /1 of 1\s+machines alive/)
    await untilShown('#history', /has left the cluster, by .*: it is too loud/)
    await untilShown('#apps', /till .*0 of 1 ready.*shop up\s+default, 3 of 3 ready/s)
    await expectToFit(browser, 'real-after')
  })
})
