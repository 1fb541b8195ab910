// Shows adjacent examples in different languages as tabs. The reader's choice applies to all pages.
/* global document, window */
{
  /** The tab for each word of a code fence: its language, or the word after `sh`. */
  const LABELS = new Map([
    ['python', 'Python'],
    ['javascript', 'Node.js'],
    ['typescript', 'Node.js'],
    ['node', 'Node.js'],
    ['go', 'Go'],
    ['rust', 'Rust'],
    ['java', 'Java'],
    ['php', 'PHP'],
    ['ruby', 'Ruby'],
  ]);
  const STORAGE_KEY = 'disque-language';

  /** @typedef {Map<string, Element[]>} Run The blocks of one example, by label. */

  /** @param {Element} block */
  const labelOf = (block) => {
    const words = [...(block.querySelector('code')?.classList ?? [])];
    return words.map((word) => LABELS.get(word.replace('language-', ''))).find(Boolean);
  };

  /** Returns the runs of adjacent blocks. A language that returns after another one starts a new run. */
  const findRuns = () => {
    /** @type {Run[]} */
    const runs = [];
    /** @type {Run} */
    let run = new Map();
    for (const block of document.querySelectorAll('main pre')) {
      const label = labelOf(block);
      if (!label) continue;
      const previous = block.previousElementSibling;
      const previousLabel = previous?.matches('pre') ? labelOf(previous) : undefined;
      if (!previousLabel || (label !== previousLabel && run.has(label))) {
        run = new Map();
        runs.push(run);
      }
      run.set(label, [...(run.get(label) ?? []), block]);
    }
    return runs.filter(({ size }) => size > 1);
  };

  /**
   * Selects a language in every example that has it.
   * @param {string | null} label
   */
  const select = (label) => {
    for (const list of document.querySelectorAll('.tabs')) {
      const tabs = [...list.querySelectorAll('button')];
      if (tabs.some((tab) => tab.textContent === label)) {
        for (const tab of tabs) mark(tab, tab.textContent === label);
      }
    }
  };

  /**
   * @param {HTMLButtonElement} tab
   * @param {boolean} isSelected
   */
  const mark = (tab, isSelected) => {
    tab.setAttribute('aria-selected', String(isSelected));
    tab.tabIndex = isSelected ? 0 : -1;
    document.getElementById(`${tab.id}-panel`)?.toggleAttribute('hidden', !isSelected);
  };

  /** @param {HTMLButtonElement} tab */
  const choose = (tab) => {
    // The examples above change their height, which would move the tab away from the pointer.
    const { top } = tab.getBoundingClientRect();
    select(tab.textContent);
    window.scrollBy(0, tab.getBoundingClientRect().top - top);
    tab.focus({ preventScroll: true });
    try {
      window.localStorage.setItem(STORAGE_KEY, tab.textContent ?? '');
    } catch {
      // Without storage, the choice lasts for this page.
    }
  };

  /**
   * @param {Run} run
   * @param {number} number
   */
  const addTabs = (run, number) => {
    const list = Object.assign(document.createElement('div'), { className: 'tabs', role: 'tablist' });
    [...run.values()][0][0].before(list);
    const tabs = [...run].map(([label, blocks], index) => {
      const id = `tab-${number}-${index}`;
      const panel = Object.assign(document.createElement('div'), { id: `${id}-panel`, role: 'tabpanel' });
      panel.setAttribute('aria-labelledby', id);
      blocks[0].before(panel);
      panel.append(...blocks);
      const tab = Object.assign(document.createElement('button'), { id, role: 'tab', textContent: label });
      tab.setAttribute('aria-controls', panel.id);
      tab.onclick = () => choose(tab);
      mark(tab, index === 0);
      return tab;
    });
    list.append(...tabs);
    list.onkeydown = (event) => {
      const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
      if (!step || event.altKey || event.metaKey) return;
      // mdBook would turn the page.
      event.stopPropagation();
      const index = tabs.findIndex((tab) => tab === event.target);
      choose(tabs[(index + step + tabs.length) % tabs.length]);
    };
  };

  findRuns().forEach(addTabs);
  try {
    select(window.localStorage.getItem(STORAGE_KEY));
  } catch {
    // Without storage, each example starts with its first language.
  }
}
