import { describe, expect, it } from 'vitest'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { commandsPage, keysPage } from './reference-pages.ts'

const HINT = 'rewrite the page with `npx vitest run test/docs -u`'

describe('the generated reference documentation', () => {
  it('matches the help text of the commands', async () => {
    await expect(commandsPage(), HINT).toMatchFileSnapshot('../../docs/commands.md')
  })

  it('matches the configuration keys in reference.yaml', async () => {
    await expect(keysPage(), HINT).toMatchFileSnapshot('../../docs/configuration.md')
  })

  it('has an entry for every configuration key, or for a section that contains the key', () => {
    const shown = [...keysPage().matchAll(/\*\*`([\w.]+)`\*\*/g)].map(([, key]) => `${key}.`)
    expect(musterKeys().filter((key) => !shown.some((each) => `${key}.`.startsWith(each)))).toEqual([])
  })
})
