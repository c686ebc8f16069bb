/** Drives a real Chromium like a user, by visible text, clicks and key presses. */
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { execa } from 'execa'
import { expect } from 'vitest'
import { CHROMIUM_FLAGS } from '../../../lab/machines/chromium.ts'
import { eventually } from '../../eventually.ts'

export interface Browser {
  open(url: string): Promise<void>
  /** Evaluates a script in the page. */
  evaluate<T>(script: string): Promise<T>
  waitForText(text: string | RegExp): Promise<void>
  /** Clicks the first link or button with this name. */
  click(name: string, part?: string): Promise<void>
  type(text: string): Promise<void>
  press(key: 'Tab' | 'Enter'): Promise<void>
  /** Disables JavaScript. */
  withoutScripts(): Promise<void>
  /** Sets the viewer's time zone, such as `Asia/Tokyo`. */
  setTimeZone(name: string): Promise<void>
  resize(width: number, scheme: 'light' | 'dark'): Promise<void>
  /** Captures the whole page as a PNG image. */
  screenshot(): Promise<Buffer>
  close(): Promise<void>
}

/** Checks that the page fits a desktop and a phone. If SCREENSHOTS names a directory, saves an image of each. */
export async function expectToFit(browser: Browser, name: string): Promise<void> {
  for (const [width, scheme] of [
    [1100, 'light'],
    [360, 'dark'],
  ] as const) {
    await browser.resize(width, scheme)
    await eventually(async () =>
      expect(await browser.evaluate('document.documentElement.scrollWidth')).toBeLessThanOrEqual(width),
    )
    const directory = process.env.SCREENSHOTS
    if (directory) writeFileSync(`${directory}/${name}-${width}.png`, await browser.screenshot())
  }
}

interface Message {
  readonly id?: number
  readonly result?: unknown
  readonly error?: { readonly message: string }
}

export async function startBrowser(): Promise<Browser> {
  const profile = mkdtempSync(join(tmpdir(), 'muster-browser-'))
  const flags = [...CHROMIUM_FLAGS, '--remote-debugging-port=0', `--user-data-dir=${profile}`, 'about:blank']
  const program = execa('chromium', flags, { reject: false, buffer: false, stdout: 'ignore' })
  const port = await (async () => {
    for await (const line of createInterface({ input: program.stderr })) {
      const found = /DevTools listening on ws:\/\/127\.0\.0\.1:(\d+)/.exec(line)
      if (found?.[1] !== undefined) return found[1]
    }
    throw new Error('Chromium did not start')
  })()
  program.stderr.resume()
  const pages = (await (await fetch(`http://127.0.0.1:${port}/json`)).json()) as {
    readonly type: string
    readonly webSocketDebuggerUrl: string
  }[]
  const socket = new WebSocket(pages.find(({ type }) => type === 'page')?.webSocketDebuggerUrl ?? '')
  await once(socket, 'open')
  const waiting = new Map<number, (message: Message) => void>()
  socket.addEventListener('message', ({ data }) => {
    const message = JSON.parse(String(data)) as Message
    if (message.id !== undefined) waiting.get(message.id)?.(message)
  })
  let count = 0
  const send = async (method: string, params: object = {}): Promise<unknown> => {
    count += 1
    const answer = new Promise<Message>((resolve) => waiting.set(count, resolve))
    socket.send(JSON.stringify({ id: count, method, params }))
    const { result, error } = await answer
    if (error !== undefined) throw new Error(`${method}: ${error.message}`)
    return result
  }
  const evaluate = async <T>(expression: string): Promise<T> => {
    const answer = await send('Runtime.evaluate', { expression, returnByValue: true, awaitPromise: true })
    const { result, exceptionDetails } = answer as { result: { value: T }; exceptionDetails?: object }
    if (exceptionDetails !== undefined) throw new Error(JSON.stringify(exceptionDetails))
    return result.value
  }
  return {
    evaluate,
    async open(url) {
      await send('Page.navigate', { url })
    },
    waitForText: (text) =>
      eventually(async () => expect(await evaluate('document.body.innerText')).toMatch(text)),
    async click(name, part = 'body') {
      const found = `[...document.querySelectorAll(${JSON.stringify(`${part} :is(a, button)`)})]
        .find((each) => each.textContent.trim() === ${JSON.stringify(name)})`
      await eventually(async () => expect(await evaluate(`${found} !== undefined`)).toBe(true))
      await evaluate(`${found}.click()`)
    },
    async type(text) {
      await send('Input.insertText', { text })
    },
    async press(key) {
      const code = key === 'Tab' ? 9 : 13
      const event = { key, code: key, windowsVirtualKeyCode: code, ...(key === 'Enter' && { text: '\r' }) }
      await send('Input.dispatchKeyEvent', { type: 'keyDown', ...event })
      await send('Input.dispatchKeyEvent', { type: 'keyUp', ...event })
    },
    async withoutScripts() {
      await send('Emulation.setScriptExecutionDisabled', { value: true })
    },
    async setTimeZone(timezoneId) {
      await send('Emulation.setTimezoneOverride', { timezoneId })
    },
    async resize(width, scheme) {
      const screen = { width, height: 800, deviceScaleFactor: 1, mobile: width < 600 }
      await send('Emulation.setDeviceMetricsOverride', screen)
      await send('Emulation.setEmulatedMedia', {
        features: [{ name: 'prefers-color-scheme', value: scheme }],
      })
    },
    async screenshot() {
      const image = await send('Page.captureScreenshot', { captureBeyondViewport: true })
      return Buffer.from((image as { data: string }).data, 'base64')
    },
    async close() {
      socket.close()
      program.kill()
      await program
      rmSync(profile, { recursive: true, force: true })
    },
  }
}
