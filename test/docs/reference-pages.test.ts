import { describe, expect, it } from 'vitest'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { commandsPage, keysPage } from './reference-pages.ts'

const HINT = 'rewrite the page with `npx vitest run test/docs -u`'

describe('the generated reference documentation', () => {
  it('in docs/commands.md is up to date with the CLI’s help texts', async () => {
    await expect(commandsPage(), HINT).toMatchFileSnapshot('../../docs/commands.md')
  })

  it('in docs/configuration.md is up to date with the configuration keys in reference.yaml', async () => {
    await expect(keysPage(), HINT).toMatchFileSnapshot('../../docs/configuration.md')
  })

  it('covers every configuration key, either directly or through a parent key', () => {
    const shown = [...keysPage().matchAll(/\*\*`([\w.]+)`\*\*/g)].map(([, key]) => `${key}.`)
    expect(musterKeys().filter((key) => !shown.some((each) => `${key}.`.startsWith(each)))).toEqual([])
  })
})
