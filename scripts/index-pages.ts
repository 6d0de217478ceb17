// Derives docs/llms.txt from docs/index.md.

export interface IndexSection {
  readonly heading: string
  /** `path` is relative to docs/. */
  readonly pages: readonly { readonly title: string; readonly path: string; readonly description: string }[]
}

const ROW = /^\| \[([^\]]+)\]\(([^)]+)\) \| (\S.*) \|$/

/**
 * Reads the tables of the index.
 *
 * @throws if a row is not `| [title](path) | description |`.
 */
export function sectionsOf(index: string): IndexSection[] {
  const [, ...sections] = index.split(/^## /m)
  return sections.map((section) => {
    const [heading = '', ...lines] = section.split('\n')
    const [, , ...rows] = lines.filter((line) => line.startsWith('|'))
    const pages = rows.map((row) => {
      const found = ROW.exec(row)
      if (found === null)
        throw new Error(`docs/index.md: found the row "${row}", expected "| [title](path) | description |"`)
      return { title: found[1]!, path: found[2]!, description: found[3]! }
    })
    return { heading, pages }
  })
}

/** The index in the format of llmstxt.org. The file lies in docs/, so its links also work in the installed package. */
export function llmsText(sections: readonly IndexSection[], summary: string): string {
  const lists = sections.map(({ heading, pages }) => {
    const items = pages.map(({ title, path, description }) => `- [${title}](${path}): ${description}`)
    return `## ${heading}\n\n${items.join('\n')}\n`
  })
  const about = 'The npm package is `concord-kv`. Links are relative to this file, in its folder `docs/`.'
  return [`# Concord\n\n> ${summary}\n\n${about}\n`, ...lists].join('\n')
}
