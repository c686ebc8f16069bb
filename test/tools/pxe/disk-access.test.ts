/** Tests who may download the disk image. test/boot/install.test.ts uses real installers. */
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { DiskAccess, type DiskAccessOptions } from '../../../src/tools/pxe/disk-access.ts'
import { MIB } from '../../../src/tools/pxe/disk-image.ts'
import { startImageServer } from '../../../src/tools/pxe/image-server.ts'
import { PROMPT_TTL_MS, type Requester } from '../../../src/tools/pxe/questions.ts'
import { putFile, testDirectory } from '../../directories.ts'

function machine(number: number): Requester {
  const card = `52:54:00:00:00:0${number}`
  return { card, observedMac: card, address: `192.0.2.${number}`, bootId: randomUUID() }
}
const [FIRST, SECOND, THIRD] = [machine(1), machine(2), machine(3)]

function terminal(options: Partial<DiskAccessOptions> = {}) {
  const prompts: { machines: readonly Requester[]; withdrawn: AbortSignal; answer(isYes: boolean): void }[] =
    []
  const access = new DiskAccess({
    listed: [],
    allowsAnyBlank: false,
    confirmMachines: (machines, withdrawn, answer) => prompts.push({ machines, withdrawn, answer }),
    ...options,
  })
  return {
    access,
    ask: (...machines: Requester[]) => machines.map((requester) => access.answerTo(requester, [], 0)),
    openPrompts: () => prompts.filter(({ withdrawn }) => !withdrawn.aborted),
  }
}

describe('access to the disk image', () => {
  it('is granted to all waiting machines by one answer, but not to a machine that comes later', () => {
    const { ask, openPrompts } = terminal()
    expect(ask(FIRST, SECOND, FIRST)).toEqual(['wait', 'wait', 'wait'])
    expect(openPrompts()).toMatchObject([{ machines: [FIRST, SECOND] }])

    openPrompts()[0]?.answer(true)
    expect(ask(FIRST, SECOND, THIRD)).toEqual(['yes', 'yes', 'wait'])
    expect(openPrompts()).toMatchObject([{ machines: [THIRD] }])
  })

  it.each([
    ['boot', { bootId: randomUUID() }],
    ['IP address', { address: '192.0.2.66' }],
  ])('does not extend to another %s with the same MAC address', (_, difference) => {
    const { access, ask, openPrompts } = terminal()
    ask(FIRST)
    openPrompts()[0]?.answer(true)
    expect([FIRST, { ...FIRST, ...difference }].map((each) => access.isGranted(each))).toEqual([true, false])
  })

  it('is not granted to a declined machine by a later answer', () => {
    const { ask, openPrompts } = terminal()
    ask(FIRST)
    openPrompts()[0]?.answer(false)
    ask(SECOND)
    openPrompts()[0]?.answer(true)
    expect(ask(FIRST, SECOND)).toEqual(['no', 'yes'])
  })

  it('is no longer offered to a machine that has stopped asking', () => {
    const { access, ask, openPrompts } = terminal()
    ask(FIRST)
    access.answerTo(SECOND, [], PROMPT_TTL_MS)
    access.expire(PROMPT_TTL_MS + 1)
    expect(openPrompts()).toMatchObject([{ machines: [SECOND] }])
  })

  it('is granted to a listed MAC address only if the request comes from that address', () => {
    const { access, ask } = terminal({ listed: [FIRST.card], confirmMachines: null })
    const claim = { ...SECOND, card: FIRST.card }
    expect(ask(FIRST, claim, { ...claim, observedMac: null })).toEqual(['yes', 'nobody', 'nobody'])
    expect(access.answerTo(claim, [FIRST.card], 0)).toBe('nobody')
  })
})

describe('the install server', () => {
  async function serve(wipe: readonly string[] = []) {
    const path = putFile(join(testDirectory(), 'disk.img'), 'x'.repeat(MIB))
    const efi = { number: 2, id: Buffer.alloc(16), start: 0, size: 0 }
    const server = await startImageServer({
      // install.test.ts uses the same fixed port at 127.0.0.1.
      address: '127.0.0.2',
      image: { path, size: 1, id: 'disk', state: '', partitionOffsets: new Map(), efi },
      wipe,
      access: terminal({ listed: wipe }).access,
      onReport: () => undefined,
      answerTo: ({ text }) => (text === 'confirmed' ? 'yes' : 'no'),
    })
    onTestFinished(server.stop)

    const headers = { connection: 'close' }
    return {
      post: async (path: string, body: string) =>
        (await fetch(`${server.url}/${path}`, { method: 'POST', body, headers })).text(),
      download: async (bootId: string) =>
        (await (await fetch(`${server.url}/image/disk/0/1/${bootId}`, { headers })).bytes()).length,
    }
  }
  const installer = `${FIRST.card}/${FIRST.bootId}`

  it('sends the disk only after the user has confirmed that the machine’s disk may be erased', async () => {
    const { post, download } = await serve()
    expect(await post(`access/${installer}`, '')).toBe('wait')
    await post(`questions/${installer}`, 'declined')
    expect(await download(FIRST.bootId)).toBe(0)

    await post(`questions/${installer}`, 'confirmed')
    expect([await download(FIRST.bootId), await download(''), await download(SECOND.bootId)]).toEqual([
      MIB,
      0,
      0,
    ])
  })

  it('sends the disk to a machine with a listed serial number, and reveals no other entry of the list', async () => {
    const { post, download } = await serve(['s5gxnf0r', SECOND.card])
    expect(await post('wipe', '')).toBe('')
    expect(await post('wipe', `${FIRST.card}\nS5GXNF0R`)).toBe('s5gxnf0r')
    expect(await post(`access/${installer}`, `${FIRST.card}\nS5GXNF0R`)).toBe('yes')
    expect(await download(FIRST.bootId)).toBe(MIB)
  })
})
