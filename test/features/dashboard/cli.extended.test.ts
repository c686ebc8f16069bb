import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:http'
import { afterEach, describe, expect, it } from 'vitest'
import type { CommandAnswer } from '../../../src/core/plan/commands.ts'
import { showsClusterList } from '../../../src/features/dashboard/cli/dashboard.ts'
import { connectToDaemon } from '../../../src/host/api/client.ts'
import type { ImageAnswer } from '../../../src/host/api/view.ts'
import { useDaemon } from '../../cli/daemon.ts'
import {
  type ServedDashboard,
  serveDashboard,
  type Visitor,
  visibleText,
  visit,
} from '../../cli/dashboard-client.ts'
import { laptop, startMember } from '../../cli/remote-member.ts'
import { run } from '../../cli/run.ts'
import { eventually } from '../../eventually.ts'
import { node, readyStatus } from '../../host/api/fixtures.ts'
import { busyStatus } from './busy.ts'

const lab = useDaemon()
const served: ServedDashboard[] = []
afterEach(async () => {
  for (const page of served.splice(0)) expect(await page.stop()).toMatchObject({ code: 0 })
})
const open = async (...argv: string[]): Promise<Visitor> => {
  await lab().start()
  const page = await serveDashboard(['--socket', lab().socket, ...argv])
  served.push(page)
  return visit(page.address())
}

describe('muster dashboard', () => {
  it('offers for each machine only the actions that apply to its role as a server or an agent', async () => {
    const { read, home } = await open()
    lab().daemon.current = {
      ...readyStatus(),
      nodes: [
        node(0),
        node(1),
        node(2, { role: 'agent', alive: false }),
        node(3, { role: 'agent' }),
        node(4, { role: 'pending' }),
      ],
    }
    const text = await read(home)
    expect(text).toMatch(/rack-1 server actions demote replace remove revoke ready/)
    expect(text).toMatch(/rack-4 agent actions promote replace remove revoke/)
    expect(text).toMatch(/rack-5 pending actions approve/)
    expect(text).toMatch(/rack-3 agent actions replace remove revoke/)

    lab().daemon.current = { ...readyStatus(), nodes: [node(0)] }
    expect(await read(home)).toMatch(/rack-1 server ready/)
  })

  it.each([
    ['demote', 'rack-1 leaves the datastore and becomes an agent.'],
    ['remove', 'rack-1 leaves the cluster permanently.'],
    ['revoke', 'rack-1 is banned permanently, and from now on new machines need `muster node approve`.'],
  ])(
    'asks the same confirmation question as `muster node %s`, and sends the command only after the user confirms',
    async (verb, question) => {
      const { home, read, send } = await open()
      const path = `${home}do/node-${verb}?node=rack-1`
      expect(await read(path)).toContain(question)
      const asked = await run(['node', verb, 'rack-1', '--socket', lab().socket], {
        isInteractive: true,
        stdin: 'n\n',
      })
      expect(asked.stderr).toContain(question)
      expect(lab().daemon.orders).toEqual([])
      expect(visibleText(await (await send(path, { why: 'it is <b>old</b>' })).text())).toContain('done')
      expect(lab().daemon.orders).toEqual([
        {
          command: { verb, node: 'rack-1' },
          by: {
            who: expect.stringContaining('@'),
            why: 'it is <b>old</b>',
            operator: null,
            basis: { member: { name: 'rack-1', id: node(0).id } },
            ...(verb !== 'revoke' && { drain: 'poll' }),
          },
        },
      ])
    },
  )

  it('prompts for the missing arguments of an action, and shows the daemon’s error and hint if the daemon refuses the action', async () => {
    const { home, read, send } = await open()
    expect(await read(`${home}do/node-replace?old=rack-1`)).toMatch(/new the new node.* Next/)
    lab().daemon.answer = {
      ok: false,
      message: 'rack-9 is <i>not</i> known',
      hint: 'see the list',
      later: false,
    }
    const answer = await (await send(`${home}do/node-replace?old=rack-1&new=rack-4`)).text()
    expect(answer).toContain('rack-9 is &lt;i&gt;not&lt;/i&gt; known')
    expect(visibleText(answer)).toContain('see the list')
  })

  it('sends the matching request to the daemon when the user rolls back a rollout, breaks the disruption lock or saves a backup', async () => {
    const { home, read, send } = await open()
    lab().daemon.current = busyStatus()
    expect(await read(home)).toMatch(/break the lock rollout to 2.1.0.* resume abort roll back/)
    await send(`${home}do/rollout-rollback?os=on`, { os: 'on', 'accept-downtime': 'on' })
    await send(`${home}do/lock-break?number=1`)
    expect(lab().daemon.orders.map(({ command }) => command)).toEqual([
      { verb: 'rollout', to: 'rollback', kind: 'os', limits: { acceptDowntime: true } },
      { verb: 'act-break', attempt: 1 },
    ])
    expect(visibleText(await (await send(`${home}do/snapshot-save`)).text())).toContain(
      'there is no datastore here',
    )
  })

  it('shows the result of a dry run on the upgrade form, and starts the upgrade only when the user submits the form', async () => {
    const { home, read, send } = await open()
    const image = `https://files.example/os.img@sha256:${'ab'.repeat(32)}`
    const path = `${home}do/upgrade?${new URLSearchParams({ image, named: 'v2', canary: '1' })}`
    expect(await read(path)).toMatch(
      /v2 goes to every machine .* rack-4 \(agent\): unknown → v2 then the rollout waits/,
    )
    expect(lab().daemon.orders.map(({ command }) => command)).toMatchObject([
      { verb: 'upgrade', dryRun: true },
    ])
    await send(path, { why: 'a new kernel' })
    const { command, by } = lab().daemon.orders.at(-1) ?? {}
    expect(command).toMatchObject({ verb: 'upgrade', target: { version: 'v2' }, policy: { canary: 1 } })
    expect([command && 'dryRun' in command, by?.why]).toEqual([false, 'a new kernel'])
    expect(await read(`${home}do/upgrade?image=nonsense`)).toContain('is not an image')
  })

  it('shows what an OS upgrade may drop, on the form and in the result', async () => {
    const { home, read, send } = await open()
    lab().daemon.imageWarnings = async ({ images }) => [
      images[0]?.source === null ? 'it may drop /data' : 'it drops /data',
    ]
    const path = `${home}do/upgrade?image=https://files.example/os.img@sha256:${'ab'.repeat(32)}`
    expect(await read(path)).toContain('warning: it may drop /data')
    expect(visibleText(await (await send(path)).text())).toContain('warning: it drops /data')
  })

  it.each([
    ['allow-unchecked', 'allowUnchecked'],
    ['accept-data-loss', 'acceptDataLoss'],
  ])(
    'sends the --%s option with a node removal only if the user ticks that option’s checkbox',
    async (flag, field) => {
      const { home, get, send } = await open()
      const path = `${home}do/node-remove?node=rack-4`
      expect(await (await get(path)).text()).toContain(`name="${flag}" value="on">`)
      await send(path)
      await send(path, { [flag]: 'on' })
      const [unticked, ticked] = lab().daemon.orders
      expect(unticked?.by).not.toHaveProperty(field)
      expect(ticked?.by).toHaveProperty(field, true)
    },
  )

  it('sends only one command to the daemon if a form is submitted twice by a double click', async () => {
    const { home, fill } = await open()
    const press = await fill(`${home}do/node-remove?node=rack-4`)
    const answers = await Promise.all([press(), press()])
    expect(new Set(answers.map(({ url }) => url)).size).toBe(1)
    expect(visibleText(await (await press()).text())).toContain('done')
    expect(lab().daemon.orders).toHaveLength(1)
  })

  it('saves a backup under the name that the user entered', async () => {
    const { home, get, send } = await open()
    expect(await (await get(`${home}do/snapshot-save`)).text()).toContain('<input name="name"')
    await send(`${home}do/snapshot-save`, { name: 'before-the-move' })
    await send(`${home}do/snapshot-save`, { name: '' })
    expect(lab().daemon.backupRequests).toEqual(['before-the-move', null])
  })

  it('cancels the running conversion of a container image into an OS image if the user stops the dashboard with Ctrl-C', async () => {
    const { home, send } = await open()
    const asked = Promise.withResolvers<void>()
    const aborted = Promise.withResolvers<void>()
    const image = async (_: unknown, signal: AbortSignal): Promise<ImageAnswer> => {
      asked.resolve()
      await once(signal, 'abort')
      aborted.resolve()
      return lab().daemon.imageAnswer
    }
    Object.assign(lab().daemon, { image })
    const sent = send(`${home}do/upgrade?image=docker://registry.example/os:v2`).catch(() => null)
    await asked.promise
    expect(await served[0]?.stop()).toMatchObject({ code: 0 })
    await aborted.promise
    await sent
    expect(lab().daemon.orders.map(({ command }) => command)).toMatchObject([
      { verb: 'upgrade', dryRun: true },
      { verb: 'upgrade', dryRun: true },
    ])
  })

  it('turns the commands in a problem’s hint into buttons, except read-only commands such as `muster status`', async () => {
    const { home, read, get } = await open()
    const hint = 'see `muster status`; `muster node approve rack-9 --server` or `muster rollout resume --os`'
    const problem = {
      code: 'x',
      severity: 'info',
      since: '2026-01-02T03:00:00Z',
      message: 'm',
      hint,
    } as const
    lab().daemon.current = { ...readyStatus(), problems: [problem] }
    expect(await read(home)).toMatch(/--os` node approve rollout resume /)
    const page = await (await get(home)).text()
    expect(page).toContain('do/node-approve?node=rack-9&amp;server=on"')
    expect(page).toContain('do/rollout-resume?os=on"')
  })

  it('shows an error page while the daemon is down, and shows the cluster status again once the daemon is back', async () => {
    const { home, read } = await open()
    await lab().stop()
    expect(await read(home)).toMatch(/^This page cannot be shown no daemon answers at/)
    await lab().start()
    expect(await read(home)).toContain('4 of 4 machines alive')
  })

  it('lists several clusters with their health, and links to each', async () => {
    const here = laptop(lab().directory)
    const key = await here.newKey('me.pem')
    const members = [await startMember(), await startMember()]
    for (const [at, { id, address, authorize, daemon }] of members.entries()) {
      authorize({ operators: [key.id] })
      daemon.redactedSettings = () => ({ operators: [key.id], readers: [], text: '' })
      const words = ['context', 'add', `shop-${at}`, address, '--key', key.file, '--member', id]
      expect(await here.type(words)).toMatchObject({ code: 0 })
    }
    // Select a context, because the dashboard would otherwise try the local daemon first.
    expect(await here.type(['context', 'use', 'shop-0'])).toMatchObject({ code: 0 })
    const page = await serveDashboard([], here.type)
    served.push(page)
    const { home, get, read, send } = await visit(page.address())
    expect(await read(home)).toMatch(/shop-0 formed 1 of 1 shop-1 formed 1 of 1/)
    await send(`${home}in/shop-1/do/node-remove?node=rack-1`)
    expect(members.map(({ daemon }) => daemon.orders.length)).toEqual([0, 1])
    expect(members[1]?.daemon.orders[0]?.by.operator?.operator).toBe(key.id)

    const text = readFileSync(here.contexts, 'utf8')
    writeFileSync(here.contexts, 'contexts: [')
    expect(await read(home)).toMatch(
      /^This page cannot be shown .*contexts.yaml: line 1: this is not valid YAML/,
    )
    expect(await read(`${home}in/shop-1/`)).toMatch(/^This page cannot be shown .*contexts.yaml/)
    const [first, second] = members.map(({ address }) => address)
    writeFileSync(here.contexts, text.replaceAll(second ?? '', first ?? ''))
    expect(await read(`${home}in/shop-1/`)).toMatch(
      /^This page cannot be shown the request was not sent to shop-1/,
    )
    expect(await (await get(`${home}in/shop-1/`)).text()).toContain(`href="${home}">All clusters`)
    writeFileSync(here.contexts, `${text.replace('shop-1:', 'shop-1: {typo: 1}\n  other:')}`)
    expect(await read(`${home}in/shop-1/`)).toMatch(/^This page cannot be shown .*shop-1.* All clusters$/)
    writeFileSync(here.contexts, text)
    expect(await read(`${home}in/shop-1/`)).toMatch(/^All clusters .*1 of 1 machines alive/)
    expect(await read(`${home}in/shop-2/`)).toMatch(/^There is no such page/)
  })

  it('opens the local machine’s cluster instead of the cluster list if a local daemon runs and no context is selected', async () => {
    const here = () => connectToDaemon(lab().socket)
    expect(await showsClusterList(1, null, here)).toBe(true)
    await lab().start()
    expect(await showsClusterList(1, null, here)).toBe(false)
    expect(await showsClusterList(2, null, here)).toBe(false)
    expect(await showsClusterList(2, 'shop-0', here)).toBe(true)
    expect(await showsClusterList(1, 'shop-0', here)).toBe(false)
  })
})

const IMAGE = `https://files.example/os.img@sha256:${'ab'.repeat(32)}`

/** Returns the visible text of the error that belongs to a field. */
const errorBeside = (page: string, name: string): string =>
  visibleText(
    new RegExp(`aria-describedby="error-${name}"[^>]*></label>\\s*(<div.*?</div>)`).exec(page)?.[1] ?? '',
  )

describe('a form of muster dashboard', () => {
  it.each([
    ['upgrade', { image: 'nonsense', named: 'v2' }, 'image', '&quot;nonsense&quot; is not an image'],
    ['upgrade', { image: IMAGE, canary: 'two' }, 'canary', 'enter a whole number from 0 to 64'],
    ['upgrade', { image: IMAGE, window: 'at night' }, 'window', 'such as 22:30-05:00'],
    ['upgrade', { image: IMAGE, named: 'v'.repeat(300) }, 'named', 'the version must have 1 to'],
    [
      'node-replace',
      { old: 'rack-1', new: 'rakc-4' },
      'new',
      'no machine is called rakc-4 did you mean rack-4?',
    ],
    ['lock-break', { number: 'one' }, 'number', 'is not a valid disruption lock number'],
    ['snapshot-save', { name: 'My Backup' }, 'name', 'is not a valid name for a backup'],
  ])(
    'for %s keeps the values %o, and shows the error beside the field `%s`',
    async (form, values, name, error) => {
      const { home, get } = await open()
      const page = await (await get(`${home}do/${form}?${new URLSearchParams(values)}`)).text()

      expect(errorBeside(page, name)).toContain(error)
      for (const [field, value] of Object.entries(values))
        expect(page).toContain(`name="${field}" value="${value}"`)
      expect(page).not.toContain('method="post"')
      expect(lab().daemon.orders).toEqual([])
    },
  )

  it('comes back with its checkboxes and reason if the cluster refuses the action', async () => {
    const { home, send } = await open()
    lab().daemon.answer = {
      ok: false,
      message: 'data would be lost',
      hint: 'see `muster status`',
      later: false,
    }
    const answer = await send(`${home}do/node-remove?node=rack-4`, { why: 'it is old', 'skip-drain': 'on' })
    const page = await answer.text()

    expect(page).toMatch(/data would be lost.*<code>muster status<\/code>/)
    expect(page).toContain('name="why" value="it is old"')
    expect(page).toContain('name="skip-drain" value="on" checked')
  })

  it('keeps its values while the daemon is down', async () => {
    const { home, fill } = await open()
    const submit = await fill(`${home}do/snapshot-save`, { name: 'first', why: 'the move' })
    await lab().stop()
    expect(await (await submit()).text()).toMatch(/no daemon answers.*value="first".*value="the move"/s)
  })
})

describe('muster dashboard offers no action', () => {
  it('to a key that may only read', async () => {
    const here = laptop(lab().directory)
    const key = await here.newKey('guest.pem')
    const { id, address, authorize, daemon } = await startMember()
    authorize({ readers: [key.id] })
    daemon.current = { ...daemon.current, rollout: busyStatus().rollout, act: busyStatus().act }
    await here.type(['context', 'add', 'shop', address, '--key', key.file, '--member', id])
    const page = await serveDashboard(['--cluster', 'shop'], here.type)
    served.push(page)

    const { home, get, read } = await visit(page.address())
    expect(await read(home)).toContain(
      'This dashboard is read-only, because your key may not change this cluster.',
    )
    expect(await (await get(home)).text()).not.toContain('/do/')
    expect(await (await get(`${home}do/rollout-pause`)).text()).not.toContain('<form')
  })

  it('on an agent without a key', async () => {
    const { home, get } = await open()
    const status = readyStatus()
    lab().daemon.current = { ...status, self: { ...status.self, role: 'agent' } }
    const page = await (await get(home)).text()
    expect(page).toContain('rack-1 is an agent, so commands need an operator key')
    expect(page).not.toContain('/do/')
  })
})

describe('a removal that drains', () => {
  const DRAINING: CommandAnswer = {
    ok: false,
    message: 'the drain of rack-4 waits for shop/till',
    hint: null,
    later: true,
    draining: true,
  }

  /** Starts the removal. Each of its requests then waits until the test answers it. */
  async function startRemoval() {
    const visitor = await open()
    const requests: ((answer: CommandAnswer) => void)[] = []
    Object.assign(lab().daemon, { order: () => new Promise((resolve) => requests.push(resolve)) })
    const { url: progress } = await visitor.send(`${visitor.home}do/node-remove?node=rack-4`)

    await eventually(() => expect(requests).toHaveLength(1))
    requests[0]?.(DRAINING)
    await eventually(() => expect(requests).toHaveLength(2))
    return { ...visitor, progress, requests }
  }

  it('shows what it waits for, and sends no further request once it is cancelled', async () => {
    const { home, read, send, progress, requests } = await startRemoval()
    for (const path of [home, progress])
      expect(await read(path)).toMatch(/rack-4 waits for shop\/till Cancel/)

    expect(visibleText(await (await send(progress)).text())).toContain('Cancelling')
    requests[1]?.(DRAINING)
    await eventually(async () => expect(await read(progress)).toContain('the action was cancelled'))
    expect(requests).toHaveLength(2)
    expect(await read(home)).not.toContain('Cancel')
  })

  it('is reported as done if the cancellation came too late', async () => {
    const { read, send, progress, requests } = await startRemoval()
    await send(progress)
    requests[1]?.({ ok: true, message: 'rack-4 has left the cluster', hint: null, later: false })
    await eventually(async () => expect(await read(progress)).toContain('rack-4 has left the cluster'))
  })
})

describe('muster dashboard rejects', () => {
  it('requests without the session cookie, and a second use of the login URL', async () => {
    await lab().start()
    const page = await serveDashboard(['--socket', lab().socket])
    served.push(page)
    const first = page.address()
    const { home } = await visit(first)
    const { origin } = new URL(first)
    for (const path of ['/', home, `${home}do/node-remove?node=rack-1`, '/open/guess']) {
      expect((await fetch(new URL(path, origin))).status).toBe(403)
    }
    expect((await fetch(first)).status).toBe(403)
    expect(await (await fetch(origin)).text()).toMatch(/href="\/page.css".*<code>muster dashboard<\/code>/s)
    expect((await fetch(`${origin}/page.css`)).status).toBe(200)
    expect(page.address()).not.toBe(first)
    expect((await (await visit(page.address())).get(home)).status).toBe(200)
  })

  it('requests with a foreign Host header, even with the session cookie', async () => {
    const { home, cookie } = await open()
    const { port } = new URL(served[0]?.address() ?? '')
    const statusAs = async (host: string): Promise<number | undefined> => {
      const asked = request({ host: '127.0.0.1', port, path: home, headers: { host, cookie } }).end()
      const [answer] = await once(asked, 'response')
      answer.resume()
      return answer.statusCode
    }
    expect(await statusAs(`shop.example:${port}`)).toBe(421)
    expect(await statusAs(`127.0.0.1.shop.example:${port}`)).toBe(421)
    expect(await statusAs(`localhost:${port}`)).toBe(200)
  })

  it('cross-origin form posts, even with the session cookie and the CSRF token', async () => {
    const { home, cookie, get } = await open()
    const address = new URL(`${home}do/node-remove?node=rack-1`, served[0]?.address())
    const token =
      /name="token" value="([^"]*)"/.exec(await (await get(address.pathname + address.search)).text())?.[1] ??
      ''
    const post = (origin: string, words: Readonly<Record<string, string>>) =>
      fetch(address, {
        method: 'POST',
        headers: { cookie, origin },
        body: new URLSearchParams({ node: 'rack-1', ...words }),
      })
    expect((await post('http://127.0.0.1:1', { token })).status).toBe(403)
    expect((await post('https://shop.example', { token })).status).toBe(403)
    expect((await post(address.origin, {})).status).toBe(403)
    expect((await post(address.origin, { token: 'guess' })).status).toBe(403)
    expect(lab().daemon.orders).toEqual([])
    expect((await post(address.origin, { token })).status).toBe(200)
    expect(lab().daemon.orders).toHaveLength(1)
  })
})

it('`muster dashboard` exits with code 3 and prints no URL if no daemon responds', async () => {
  expect(await run(['dashboard', '--socket', lab().socket])).toMatchObject({ code: 3, stdout: '' })
})

it('the dashboard asks again before removing a machine if another machine has taken over the name since the form was opened', async () => {
  const { home, fill } = await open()
  const submit = await fill(`${home}do/node-remove?node=rack-4`)
  lab().daemon.current = { ...readyStatus(), nodes: [node(0), node(3, { id: 'successor', role: 'agent' })] }
  expect(visibleText(await (await submit()).text())).toMatch(/Nothing was done.* cluster shop-12 .*Continue/)
  expect(lab().daemon.orders).toEqual([])
})
