import { expect, test } from 'vitest'
import {
  type CurrentApp,
  EMPTY_APP_HISTORY,
  recordOutcome,
  recordVersions,
  unusedArchives,
} from '../../../src/features/apps/core/history.ts'

const IMAGE = 'docker.io/library/books:1'
const archives = [
  { app: 'books', sha256: 'a'.repeat(64), size: 1, images: [IMAGE], architectures: ['amd64'] },
]
const appOf = (name: string, images: string[] = []): CurrentApp => ({
  name,
  sha256: name,
  content: name,
  index: 0,
  at: null,
  who: null,
  why: null,
  images: new Set(images),
})

test.each([31, 32])('a long-running app can be brought back after %i other apps came and went', (count) => {
  let history = EMPTY_APP_HISTORY
  const observe = (...apps: CurrentApp[]) => {
    const seen = { era: 'first', index: history.index + 1, apps, unreadApps: [], archives }
    history = recordVersions(history, seen)
    return seen
  }
  const books = appOf('books', [IMAGE])
  observe(books)
  history = recordOutcome(history, { name: 'books', number: 1, sha256: 'books', outcome: 'steady' })
  for (let i = 0; i < count; i++) {
    observe(books, appOf(`preview-${i}`))
    observe(books)
  }
  // Somebody removes `books` by mistake.
  const seen = observe()
  expect({
    versions: history.apps.find(({ name }) => name === 'books')?.versions.length,
    imagesToDelete: unusedArchives(history, seen, []).flatMap(({ images }) => images),
  }).toEqual({ versions: 1, imagesToDelete: [] })
})
