"""Steps in the job form, for a Playwright page."""


async def add_setting(page, title):
    """Show the setting with this title. Without JavaScript, one disclosure shows all of them."""
    if await page.locator("html[data-scripts]").count():
        await page.get_by_role("combobox", name="Add a setting").fill(title)
        await page.get_by_role("option", name=title, exact=True).click()
    elif await page.locator("#more-settings:not([open])").count():
        await page.get_by_text("Add a setting", exact=True).click()
