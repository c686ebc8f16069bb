import { describe, expect, it } from 'vitest'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { commandsPage, keysPage } from './reference-pages.ts'

const CURE = 'rewrite the page with `npx vitest run test/docs -u`'

describe('the reference', () => {
  it('shows the verbs as their help does', async () => {
    await expect(commandsPage(), CURE).toMatchFileSnapshot('../../docs/commands.md')
  })

  it('shows the keys as reference.yaml explains them', async () => {
    await expect(keysPage(), CURE).toMatchFileSnapshot('../../docs/configuration.md')
  })

  it('has each key, or its section', () => {
    const shown = [...keysPage().matchAll(/\*\*`([\w.]+)`\*\*/g)].map(([, key]) => `${key}.`)
    expect(musterKeys().filter((key) => !shown.some((each) => `${key}.`.startsWith(each)))).toEqual([])
  })
})
